//! Encodes answers that contain keys, directly from the key space and in pieces.
//!
//! A list of any size needs memory for one piece only, and each step does a limited amount of work,
//! so that the caller can yield its thread. gRPC needs the length first, so its lists are walked
//! twice. Not here: which fields an answer has (`responses.rs`).

use std::{collections::VecDeque, mem, sync::Arc};

use bytes::{BufMut, Bytes};
use quorate_keys::{Change, Rows, Version};

use crate::{
    Code, Format, Status,
    fields::{self, Field, Item},
    wire::{LINE_END, LINE_START},
};

/// A piece ends with the first key that brings it to this size.
const PIECE_BYTES: usize = 256 << 10;

/// The keys that one step adds up, which takes less than a millisecond.
const MEASURED_PER_STEP: usize = 4_096;

/// What [`Answer::step`] has produced.
#[derive(Debug)]
pub enum Step {
    /// Nothing yet: the length is still being added up.
    Measuring,
    /// A piece, after which more follow.
    Piece(Bytes),
    /// The last piece.
    Last(Bytes),
}

/// One message that is being encoded. It keeps the versions that it lists in memory.
pub struct Answer {
    format: Format,
    parts: VecDeque<Part>,
    /// Finished bytes that precede the next part while the answer is built.
    open_bytes: Vec<u8>,
    /// While measuring: the next part, and the positions and lengths of the open messages.
    measured: usize,
    lengths: Vec<(usize, usize)>,
    /// The rest of the list that is being measured or written.
    items: Option<Items>,
    /// Whether the current list has no element in JSON yet.
    list_is_empty: bool,
}

type Items = Box<dyn Iterator<Item = Item> + Send>;

enum Part {
    Bytes(Vec<u8>),
    /// The start of a message of gRPC. The outermost one has no field.
    Open {
        field: Option<Field>,
        length: usize,
    },
    Close,
    List(Field, List),
}

/// The elements of a repeated field.
pub(crate) enum List {
    Rows(Rows),
    Versions { versions: Arc<[Version]>, keys_only: bool },
    Events { changes: Arc<[Change]>, with_previous: bool },
    Keys(Arc<[Version]>),
}

impl List {
    fn items(&self) -> Items {
        match self {
            List::Rows(rows) => {
                let keys_only = rows.keys_only();
                Box::new(rows.iter().map(move |version| Item::Row { version, keys_only }))
            }
            List::Versions { versions, keys_only } => {
                let versions = versions.clone();
                let keys_only = *keys_only;
                let row =
                    move |version: &Version| Item::Row { version: version.clone(), keys_only };
                Box::new((0..versions.len()).map(move |at| row(&versions[at])))
            }
            List::Events { changes, with_previous } => {
                let changes = changes.clone();
                let with_previous = *with_previous;
                Box::new((0..changes.len()).map(move |at| Item::Event {
                    version: changes[at].version.clone(),
                    previous: changes[at].previous.clone().filter(|_| with_previous),
                }))
            }
            List::Keys(versions) => {
                let versions = versions.clone();
                Box::new((0..versions.len()).map(move |at| Item::Key(versions[at].clone())))
            }
        }
    }
}

impl Answer {
    /// Returns the message whose fields `write` adds. In JSON each field is followed by a comma,
    /// which is removed at the end of its object.
    pub(crate) fn build(format: Format, write: impl FnOnce(&mut Answer)) -> Answer {
        let mut answer = Answer {
            format,
            parts: VecDeque::new(),
            open_bytes: Vec::new(),
            measured: 0,
            lengths: Vec::new(),
            items: None,
            list_is_empty: true,
        };

        if format == Format::Grpc {
            answer.push(Part::Open { field: None, length: 0 });
        } else {
            if format == Format::JsonLines {
                answer.open_bytes.extend(LINE_START);
            }
            answer.open_bytes.push(b'{');
        }
        write(&mut answer);
        answer.push(Part::Close);
        answer
    }

    fn push(&mut self, part: Part) {
        if !self.open_bytes.is_empty() {
            self.parts.push_back(Part::Bytes(mem::take(&mut self.open_bytes)));
        }
        self.parts.push_back(part);
    }

    /// Adds fields whose size is known.
    pub(crate) fn fields(&mut self) -> fields::Writer<'_> {
        fields::Writer { out: &mut self.open_bytes, is_json: self.format != Format::Grpc }
    }

    /// Adds a field that is a message.
    pub(crate) fn message(&mut self, field: Field, write: impl FnOnce(&mut Answer)) {
        if self.format != Format::Grpc {
            self.fields().name(field);
        }
        self.element(field, write);
    }

    /// Adds a repeated field of messages.
    pub(crate) fn messages<T>(
        &mut self,
        field: Field,
        elements: Vec<T>,
        mut write: impl FnMut(&mut Answer, T),
    ) {
        let is_array = self.format != Format::Grpc && !elements.is_empty();
        if is_array {
            self.fields().name(field);
            self.open_bytes.push(b'[');
        }
        for element in elements {
            self.element(field, |answer| write(answer, element));
        }
        if is_array {
            fields::close(&mut self.open_bytes, b"],");
        }
    }

    fn element(&mut self, field: Field, write: impl FnOnce(&mut Answer)) {
        if self.format == Format::Grpc {
            self.push(Part::Open { field: Some(field), length: 0 });
            write(self);
            self.push(Part::Close);
        } else {
            self.open_bytes.push(b'{');
            write(self);
            self.push(Part::Close);
            self.open_bytes.push(b',');
        }
    }

    /// Adds a repeated field that is read only while it is sent.
    pub(crate) fn list(&mut self, field: Field, list: List) {
        self.push(Part::List(field, list));
    }

    /// Does the next part of the work. It must not be called after [`Step::Last`].
    ///
    /// Errors: `ResourceExhausted` if the message is too long for gRPC, before its first piece.
    pub fn step(&mut self) -> Result<Step, Status> {
        if self.format == Format::Grpc && self.measured < self.parts.len() {
            if !self.measure()? {
                return Ok(Step::Measuring);
            }
            self.measured = usize::MAX;
        }

        let mut out = mem::take(&mut self.open_bytes);
        while let Some(part) = self.parts.pop_front() {
            if out.len() >= PIECE_BYTES || !self.write(&part, &mut out) {
                self.parts.push_front(part);
                // The last byte stays, because the end of a JSON object may remove it.
                self.open_bytes.extend(out.pop());
                return Ok(Step::Piece(out.into()));
            }
        }

        if self.format == Format::JsonLines {
            out.extend(LINE_END);
        }
        Ok(Step::Last(out.into()))
    }

    /// Continues to add up the lengths of all messages. Returns whether it has finished.
    fn measure(&mut self) -> Result<bool, Status> {
        let mut budget = MEASURED_PER_STEP;
        while let Some(part) = self.parts.get(self.measured) {
            let mut added = 0;
            let mut is_complete = true;
            match part {
                Part::Bytes(bytes) => added = bytes.len(),
                Part::Open { .. } => self.lengths.push((self.measured, 0)),
                Part::Close => added = self.close_measured()?,
                Part::List(_, list) => {
                    let items = self.items.get_or_insert_with(|| list.items());
                    for item in items.take(budget) {
                        added += fields::nested_len(item.encoded_len());
                        budget -= 1;
                    }
                    is_complete = budget > 0;
                }
            }

            if let Some((_, length)) = self.lengths.last_mut() {
                *length += added;
            }
            if !is_complete {
                return Ok(false);
            }
            self.items = None;
            self.measured += 1;
        }
        Ok(true)
    }

    /// Notes the length of the innermost open message, and returns what it adds to its parent.
    fn close_measured(&mut self) -> Result<usize, Status> {
        let (start, total) = self.lengths.pop().expect("each message was opened");
        if total > i32::MAX as usize {
            let text = format!("answer too large: {total} bytes, limit 2 GiB; read it in pages");
            return Err(Status::new(Code::ResourceExhausted, text));
        }

        if let Part::Open { length, .. } = &mut self.parts[start] {
            *length = total;
        }
        Ok(fields::nested_len(total))
    }

    /// Appends a part. Returns false if the piece was full before the end of a list.
    fn write(&mut self, part: &Part, out: &mut Vec<u8>) -> bool {
        let is_json = self.format != Format::Grpc;
        match part {
            Part::Bytes(bytes) => out.extend(bytes),
            Part::Open { field: None, length } => {
                out.reserve(PIECE_BYTES.min(length + crate::FRAME_HEAD_BYTES));
                out.put_u8(0);
                out.put_u32(*length as u32);
            }
            Part::Open { field: Some(field), length } => fields::put_head(out, *field, *length),
            Part::Close if is_json => fields::close(out, b"}"),
            Part::Close => {}
            Part::List(field, list) => {
                for item in self.items.get_or_insert_with(|| list.items()) {
                    let mut writer = fields::Writer { out, is_json };
                    if is_json && mem::take(&mut self.list_is_empty) {
                        writer.name(*field);
                        writer.out.push(b'[');
                    }
                    writer.element(*field, &item);
                    if out.len() >= PIECE_BYTES {
                        return false;
                    }
                }

                self.items = None;
                if !mem::replace(&mut self.list_is_empty, true) {
                    fields::close(out, b"],");
                }
            }
        }
        true
    }
}
