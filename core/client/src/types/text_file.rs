//! Text files as people save them: with a byte order mark, in UTF-16, with the line ends of any
//! system.
//!
//! Configurations, certificates and contexts are read through this module, so that all of them
//! accept the same files.

use std::{fs, io, path::Path};

/// Reads a text file. Line ends become `\n`, but for those of Windows, which every format of ours
/// accepts.
///
/// Errors: the file's; `InvalidData` where it is neither UTF-8 nor UTF-16, with the next step.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

/// Returns the text in these bytes.
///
/// Errors: they are neither UTF-8 nor UTF-16; the message says what to do.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = quorate_flags::text(bytes).map_err(|problem| problem.to_string())?;
    // Old Macs ended lines with a carriage return alone.
    Ok(if text.contains('\r') && !text.contains('\n') {
        text.replace('\r', "\n")
    } else {
        text.into_owned()
    })
}

/// Returns PEM text without what an editor has put around it. Bytes that are no text stay as they
/// are, for the parser to refuse.
pub fn pem(bytes: Vec<u8>) -> Vec<u8> {
    decode(&bytes).map_or(bytes, String::into_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_text_is_read_however_it_was_saved() {
        let text = "a=1\nb=ä\n";
        let wide = |order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            std::iter::once(0xFEFF).chain(text.encode_utf16()).flat_map(order).collect()
        };
        let saved = [
            text.as_bytes().to_vec(),
            format!("\u{feff}{text}").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
        ];
        for bytes in saved {
            assert_eq!(decode(&bytes).as_deref(), Ok(text));
        }
        assert_eq!(decode(b"a=1\r\nb=2\r\n").as_deref(), Ok("a=1\r\nb=2\r\n"));

        let refused = decode(b"a=\xe4\n").expect_err("Windows-1252");
        assert!(refused.contains("save the file as UTF-8"), "{refused}");
        assert_eq!(pem(vec![0x30, 0x82, 0xff]), [0x30, 0x82, 0xff], "DER");
    }
}
