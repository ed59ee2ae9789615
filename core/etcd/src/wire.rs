//! The two forms of a message on a connection: a frame of gRPC, or JSON as etcd's gateway writes
//! it.
//!
//! JSON has the fields' own names, 64-bit numbers as strings, bytes in base64, and no default
//! values. Input may also use camelCase, numbers, nulls and unknown fields. Not here: answers that
//! may be large (`answer.rs`).

use std::sync::LazyLock;

use bytes::{BufMut, Bytes};
use prost::{Message, Name};
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions,
};

use crate::{Code, DESCRIPTORS, Status};

/// The bytes before a message of gRPC: whether it is compressed, and its length.
pub const FRAME_HEAD_BYTES: usize = 5;

/// What surrounds each message of a stream in JSON.
pub(crate) const LINE_START: &[u8] = b"{\"result\":";
pub(crate) const LINE_END: &[u8] = b"}\n";

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(DESCRIPTORS).expect("the build wrote valid descriptors")
});

/// How answers are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Protobuf after its length.
    Grpc,
    /// One JSON object.
    Json,
    /// One line `{"result": ...}` for each message of a stream.
    JsonLines,
}

impl Format {
    /// Returns a message as it is sent.
    pub fn encode<M: Message + Name>(self, message: &M) -> Bytes {
        match self {
            Format::Grpc => {
                let length = message.encoded_len();
                let mut frame = Vec::with_capacity(FRAME_HEAD_BYTES + length);
                frame.put_u8(0);
                frame.put_u32(length as u32);
                message.encode(&mut frame).expect("a vector grows");
                frame.into()
            }
            Format::Json => to_json(message).into(),
            Format::JsonLines => [LINE_START, &to_json(message), LINE_END].concat().into(),
        }
    }
}

/// Returns the JSON form of a message of this crate.
pub fn to_json<M: Message + Name>(message: &M) -> Vec<u8> {
    let dynamic = DynamicMessage::decode(descriptor::<M>(), &message.encode_to_vec()[..])
        .expect("a message matches its descriptor");

    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut serializer = serde_json::Serializer::new(Vec::new());
    dynamic.serialize_with_options(&mut serializer, &options).expect("every field has a JSON form");
    serializer.into_inner()
}

/// Reads a message of this crate from JSON.
///
/// Errors: `InvalidArgument` with what is wrong.
pub fn from_json<M: Message + Name + Default>(json: &[u8]) -> Result<M, Status> {
    let invalid = |error: String| Status::new(Code::InvalidArgument, error);

    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    DynamicMessage::deserialize_with_options(descriptor::<M>(), &mut deserializer, &options)
        .map_err(|error| invalid(error.to_string()))?
        .transcode_to()
        .map_err(|error| invalid(error.to_string()))
}

fn descriptor<M: Name>() -> MessageDescriptor {
    POOL.get_message_by_name(&M::full_name()).expect("the message is one of this crate")
}
