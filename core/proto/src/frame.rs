//! Frames of a plain connection: a zero byte, the length in four bytes, big-endian, the message.
//!
//! gRPC frames its messages in the same way, inside HTTP/2. Here there is no HTTP/2, which makes
//! frames cheap. The client library and the server's listener for plain frames use [`Frames`]. Both
//! kinds of connection use the same port: HTTP/2 begins with a `P`, TLS with 0x16, a frame with its
//! zero.
//!
//! A length beyond the limit, [`FRAME_MAX_BYTES`] or less, is refused before memory is allocated
//! for it, and memory grows only with the bytes that have arrived. A decoded message doesn't keep
//! the receive buffer in memory. Not here: sockets; the meaning of the frames.

use std::{io, marker::PhantomData};

use bytes::{Buf, BufMut, BytesMut};
use prost::{DecodeError, Message};
use tokio_util::codec::{Decoder, Encoder};

use crate::FRAME_MAX_BYTES;

/// The first byte of every frame: the message is not compressed.
pub const FIRST_BYTE: u8 = 0;

/// Bytes before a message.
const HEAD_BYTES: usize = 5;

/// A buffer that has grown beyond this is freed when it is empty, because most connections are
/// idle.
const KEEP_BYTES: usize = 64 * 1024;

/// What a frame can be decoded into.
pub trait Decode: Sized {
    /// Decodes the message in a frame.
    ///
    /// Errors: the bytes are no such message.
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError>;
}

impl<T: Message + Default> Decode for T {
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::decode(bytes)
    }
}

/// Decodes frames that contain an `In`, and encodes any message as a frame.
#[derive(Debug)]
pub struct Frames<In> {
    /// Maximum size of a message that is read.
    max_bytes: usize,
    reads: PhantomData<fn() -> In>,
}

impl<In> Default for Frames<In> {
    fn default() -> Self {
        Self { max_bytes: FRAME_MAX_BYTES, reads: PhantomData }
    }
}

impl<In> Frames<In> {
    /// Sets the maximum size of messages that are read from now on.
    pub fn limit(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
    }

    /// Returns the frame at the beginning of the input if it has arrived completely, without
    /// decoding it.
    ///
    /// Errors: `InvalidData` for another protocol, and for a length beyond the limit.
    pub fn whole_frame(&self, input: &[u8]) -> io::Result<Option<WholeFrame>> {
        let Some(&[first, a, b, c, d]) = input.first_chunk::<HEAD_BYTES>() else { return Ok(None) };
        if first != FIRST_BYTE {
            // Servers answer "HTTP/1.1 400", clients begin with "GET " and the like.
            let what = match input.first_chunk::<4>() {
                Some(b"HTTP") => {
                    "this is an HTTP port; clients connect to port 2281 by default".to_owned()
                }
                _ => format!("this is not Quorate's protocol: no frame begins with {first:#04x}"),
            };
            return Err(refused(what));
        }

        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if length > self.max_bytes {
            return Err(refused(format!(
                "frame too large: {length} bytes, limit {}",
                self.max_bytes
            )));
        }
        Ok((input.len() >= HEAD_BYTES + length).then_some(WholeFrame { end: HEAD_BYTES + length }))
    }
}

/// A complete frame at the beginning of an input. Its methods take that input.
#[derive(Debug)]
pub struct WholeFrame {
    end: usize,
}

impl WholeFrame {
    /// Returns its encoded message.
    pub fn message<'a>(&self, input: &'a [u8]) -> &'a [u8] {
        &input[HEAD_BYTES..self.end]
    }

    /// Removes it from the input.
    pub fn remove(self, input: &mut BytesMut) {
        input.advance(self.end);
        give_back(input);
    }
}

impl<In: Decode> Decoder for Frames<In> {
    type Item = In;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<In>> {
        let Some(frame) = self.whole_frame(input)? else { return Ok(None) };
        // From a slice, so that values are copied: a part of the buffer would keep all of it alive.
        let decoded =
            In::from_bytes(frame.message(input)).map_err(|error| refused(error.to_string()))?;
        frame.remove(input);
        Ok(Some(decoded))
    }

    fn decode_eof(&mut self, input: &mut BytesMut) -> io::Result<Option<In>> {
        match self.decode(input)? {
            None if !input.is_empty() => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the connection was cut within a frame",
            )),
            decoded => Ok(decoded),
        }
    }
}

impl<In, Out: Message> Encoder<Out> for Frames<In> {
    type Error = io::Error;

    fn encode(&mut self, message: Out, output: &mut BytesMut) -> io::Result<()> {
        put(&message, output);
        Ok(())
    }
}

/// Appends a message as a frame.
pub fn put(message: &impl Message, output: &mut BytesMut) {
    give_back(output);
    let at = output.len();
    let length = message.encoded_len();
    output.resize(at + HEAD_BYTES + length, 0);
    // A slice takes single bytes faster than a buffer that could grow.
    let mut unwritten = &mut output[at..];
    unwritten.put_u8(FIRST_BYTE);
    unwritten.put_u32(u32::try_from(length).expect("no message has 4 GiB"));
    message.encode(&mut unwritten).expect("room was made for it");
}

/// Appends a frame with the message that `encode` appends. An empty message makes no frame. Returns
/// whether there is one.
pub fn put_with(output: &mut BytesMut, encode: impl FnOnce(&mut BytesMut)) -> bool {
    give_back(output);
    let at = output.len();
    output.extend_from_slice(&[FIRST_BYTE, 0, 0, 0, 0]);
    encode(output);
    let length = u32::try_from(output.len() - at - HEAD_BYTES).expect("no message has 4 GiB");
    output[at + 1..at + HEAD_BYTES].copy_from_slice(&length.to_be_bytes());
    if length == 0 {
        output.truncate(at);
    }
    length > 0
}

/// Returns how many bytes of the frame at the beginning of the input have not arrived yet; `None`
/// if its length has not arrived.
pub fn missing(input: &[u8]) -> Option<usize> {
    let [_, a, b, c, d] = *input.first_chunk::<HEAD_BYTES>()?;
    Some((u32::from_be_bytes([a, b, c, d]) as usize + HEAD_BYTES).saturating_sub(input.len()))
}

fn refused(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn give_back(buffer: &mut BytesMut) {
    if buffer.is_empty() && buffer.capacity() > KEEP_BYTES {
        *buffer = BytesMut::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1;

    fn ping(ping: u64) -> v1::ClientFrame {
        v1::ClientFrame { ping, ..Default::default() }
    }

    fn frames() -> Frames<v1::ClientFrame> {
        Frames::default()
    }

    #[test]
    fn frames_have_these_bytes() {
        let mut bytes = BytesMut::new();
        frames().encode(ping(5), &mut bytes).expect("fits");
        assert_eq!(bytes[..], [0, 0, 0, 0, 2, 0x18, 5]);
        assert_eq!(
            [3, 5, 6, 7].map(|arrived| missing(&bytes[..arrived])),
            [None, Some(2), Some(1), Some(0)]
        );
    }

    #[test]
    fn frames_come_out_as_they_went_in_however_they_arrive() {
        let mut sent = BytesMut::new();
        for number in 1..4 {
            frames().encode(ping(number), &mut sent).expect("fits");
        }
        let mut input = BytesMut::new();
        let mut came = Vec::new();
        for byte in sent {
            input.put_u8(byte);
            came.extend(frames().decode(&mut input).expect("is good").map(|frame| frame.ping));
        }
        assert_eq!(came, [1, 2, 3]);
        assert!(input.is_empty());
    }

    #[test]
    fn frames_that_are_none_are_refused_with_a_reason() {
        for (bytes, why) in [
            (&b"GET / HTTP/1.1"[..], "no frame begins with 0x47"),
            (&b"HTTP/1.1 400 Bad Request"[..], "this is an HTTP port"),
            (&[0, 0xff, 0xff, 0xff, 0xff], "frame too large: 4294967295 bytes, limit 16777216"),
            (&[0, 0, 0, 0, 1, 0xff], "invalid varint"),
        ] {
            let error =
                frames().decode(&mut BytesMut::from(bytes)).expect_err("is none").to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
