//! Writes single fields, versions of keys and events, as protobuf or as JSON.
//!
//! Default values are left out in both forms. All field numbers here are below 16, so a tag has one
//! byte. Not here: messages whose length isn't known yet (`answer.rs`).

use std::io::Write;

use base64::{Engine, engine::general_purpose::STANDARD};
use prost::encoding::{encode_varint, encoded_len_varint};
use quorate_keys::Version;

use crate::etcdserverpb::ResponseHeader;

/// The number and the name of a field.
pub(crate) type Field = (u8, &'static str);

/// The wire type of bytes and messages. That of numbers is 0.
const LENGTH_DELIMITED: u8 = 2;

/// An element of a list.
pub(crate) enum Item {
    Row { version: Version, keys_only: bool },
    Event { version: Version, previous: Option<Version> },
    Key(Version),
}

impl Item {
    /// Returns the length of the element's fields in protobuf.
    pub(crate) fn encoded_len(&self) -> usize {
        match self {
            Item::Row { version, keys_only } => version_len(version, *keys_only),
            Item::Event { version, previous } => {
                let previous = previous.as_ref().map(|old| nested_len(version_len(old, false)));
                number_len(version.is_deletion().into())
                    + nested_len(version_len(version, false))
                    + previous.unwrap_or(0)
            }
            Item::Key(version) => version.key().len(),
        }
    }
}

fn version_len(version: &Version, keys_only: bool) -> usize {
    let bytes_len = |bytes: &[u8]| if bytes.is_empty() { 0 } else { nested_len(bytes.len()) };
    bytes_len(version.key())
        + number_len(version.create_revision() as u64)
        + number_len(version.mod_revision() as u64)
        + number_len(version.version() as u64)
        + if keys_only { 0 } else { bytes_len(version.value()) }
        + number_len(version.lease() as u64)
}

fn number_len(number: u64) -> usize {
    if number == 0 { 0 } else { 1 + encoded_len_varint(number) }
}

/// Returns the length of a field whose content has this length.
pub(crate) fn nested_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

/// Appends the tag and the length of bytes or of a message.
pub(crate) fn put_head(out: &mut Vec<u8>, field: Field, length: usize) {
    out.push(field.0 << 3 | LENGTH_DELIMITED);
    encode_varint(length as u64, out);
}

/// Ends a JSON object or array, without the comma after its last member.
pub(crate) fn close(out: &mut Vec<u8>, end: &[u8]) {
    out.pop_if(|last| *last == b',');
    out.extend(end);
}

/// Appends fields. In JSON each one is followed by a comma.
pub(crate) struct Writer<'a> {
    pub(crate) out: &'a mut Vec<u8>,
    pub(crate) is_json: bool,
}

impl Writer<'_> {
    /// Appends the name of a field in JSON.
    pub(crate) fn name(&mut self, field: Field) {
        self.out.push(b'"');
        self.out.extend(field.1.as_bytes());
        self.out.extend(b"\":");
    }

    /// Appends a field that is a varint in protobuf, and `json` in JSON.
    fn scalar(&mut self, field: Field, number: u64, json: std::fmt::Arguments<'_>) {
        if number == 0 {
            return;
        }
        if self.is_json {
            self.name(field);
            write!(self.out, "{json},").expect("a vector grows");
        } else {
            self.out.push(field.0 << 3);
            encode_varint(number, self.out);
        }
    }

    pub(crate) fn signed(&mut self, field: Field, number: i64) {
        self.scalar(field, number as u64, format_args!("\"{number}\""));
    }

    fn unsigned(&mut self, field: Field, number: u64) {
        self.scalar(field, number, format_args!("\"{number}\""));
    }

    pub(crate) fn flag(&mut self, field: Field, flag: bool) {
        self.scalar(field, flag.into(), format_args!("true"));
    }

    fn bytes(&mut self, field: Field, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        if self.is_json {
            self.name(field);
        }
        self.unnamed_bytes(field, bytes);
    }

    fn unnamed_bytes(&mut self, field: Field, bytes: &[u8]) {
        if self.is_json {
            write!(self.out, "\"{}\",", STANDARD.encode(bytes)).expect("a vector grows");
        } else {
            put_head(self.out, field, bytes.len());
            self.out.extend_from_slice(bytes);
        }
    }

    /// Appends a message whose fields have `length` bytes in protobuf.
    fn message(&mut self, field: Field, length: usize, write: impl FnOnce(&mut Self)) {
        if self.is_json {
            self.name(field);
        }
        self.unnamed(field, length, write);
    }

    fn unnamed(&mut self, field: Field, length: usize, write: impl FnOnce(&mut Self)) {
        if self.is_json {
            self.out.push(b'{');
            write(self);
            close(self.out, b"},");
        } else {
            put_head(self.out, field, length);
            write(self);
        }
    }

    /// Appends the header, which is the first field of every answer.
    pub(crate) fn header(&mut self, header: &ResponseHeader) {
        self.message((1, "header"), prost::Message::encoded_len(header), |writer| {
            writer.unsigned((1, "cluster_id"), header.cluster_id);
            writer.unsigned((2, "member_id"), header.member_id);
            writer.signed((3, "revision"), header.revision);
            writer.unsigned((4, "raft_term"), header.raft_term);
        });
    }

    /// Appends a field of the type `KeyValue`.
    pub(crate) fn version(&mut self, field: Field, version: &Version) {
        let length = version_len(version, false);
        self.message(field, length, |writer| writer.version_fields(version, false));
    }

    fn version_fields(&mut self, version: &Version, keys_only: bool) {
        self.bytes((1, "key"), version.key());
        self.signed((2, "create_revision"), version.create_revision());
        self.signed((3, "mod_revision"), version.mod_revision());
        self.signed((4, "version"), version.version());
        if !keys_only {
            self.bytes((5, "value"), version.value());
        }
        self.signed((6, "lease"), version.lease());
    }

    /// Appends an element of a repeated field.
    pub(crate) fn element(&mut self, field: Field, item: &Item) {
        let length = item.encoded_len();
        match item {
            Item::Row { version, keys_only } => {
                self.unnamed(field, length, |writer| writer.version_fields(version, *keys_only));
            }
            Item::Event { version, previous } => {
                self.unnamed(field, length, |writer| {
                    writer.event_fields(version, previous.as_ref())
                });
            }
            Item::Key(version) => self.unnamed_bytes(field, version.key()),
        }
    }

    fn event_fields(&mut self, version: &Version, previous: Option<&Version>) {
        self.scalar((1, "type"), version.is_deletion().into(), format_args!("\"DELETE\""));
        self.version((2, "kv"), version);
        if let Some(previous) = previous {
            self.version((3, "prev_kv"), previous);
        }
    }
}
