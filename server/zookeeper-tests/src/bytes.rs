//! ZooKeeper's jute encoding as raw bytes: numbers are big-endian, strings and buffers come after
//! their length, -1 is null, vectors come after their count.
//!
//! Deliberately independent of core/jute. Not here: messages (`request.rs`, `reply.rs`).

/// A buffer for writing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put(pub Vec<u8>);

impl Put {
    /// Returns an empty buffer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a byte: 0 or 1 for a bool, but any value is possible.
    #[must_use]
    pub fn byte(mut self, value: u8) -> Self {
        self.0.push(value);
        self
    }

    /// Appends four bytes.
    #[must_use]
    pub fn int(mut self, value: i32) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    /// Appends eight bytes.
    #[must_use]
    pub fn long(mut self, value: i64) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    /// Appends a buffer; `None` is null.
    #[must_use]
    pub fn data(self, value: Option<&[u8]>) -> Self {
        match value {
            None => self.int(-1),
            Some(bytes) => self
                .int(i32::try_from(bytes.len()).expect("a test writes less than 2 GiB"))
                .raw(bytes),
        }
    }

    /// Appends a string.
    #[must_use]
    pub fn text(self, value: &str) -> Self {
        self.data(Some(value.as_bytes()))
    }

    /// Appends a vector of strings.
    #[must_use]
    pub fn texts<T: AsRef<str>>(self, values: &[T]) -> Self {
        let count = i32::try_from(values.len()).expect("a test writes few");
        values.iter().fold(self.int(count), |put, value| put.text(value.as_ref()))
    }

    /// Appends bytes without a length.
    #[must_use]
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend(bytes);
        self
    }

    /// Returns the content after its length: a frame.
    pub fn frame(&self) -> Vec<u8> {
        Self::new().data(Some(&self.0)).0
    }
}

/// Reads from bytes. Every function returns `None` if there are not enough bytes.
#[derive(Clone, Copy, Debug)]
pub struct Get<'a>(pub &'a [u8]);

impl<'a> Get<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (head, tail) = self.0.split_at_checked(count)?;
        self.0 = tail;
        Some(head)
    }

    /// Reads a byte.
    pub fn byte(&mut self) -> Option<u8> {
        Some(self.take(1)?[0])
    }

    /// Reads four bytes.
    pub fn int(&mut self) -> Option<i32> {
        Some(i32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    /// Reads eight bytes.
    pub fn long(&mut self) -> Option<i64> {
        Some(i64::from_be_bytes(self.take(8)?.try_into().ok()?))
    }

    /// Reads a buffer; the inner `None` is null.
    pub fn data(&mut self) -> Option<Option<&'a [u8]>> {
        match self.int()? {
            -1 => Some(None),
            length => Some(Some(self.take(usize::try_from(length).ok()?)?)),
        }
    }

    /// Reads a string; the inner `None` is null.
    pub fn text(&mut self) -> Option<Option<String>> {
        match self.data()? {
            None => Some(None),
            Some(bytes) => Some(Some(String::from_utf8(bytes.to_vec()).ok()?)),
        }
    }
}
