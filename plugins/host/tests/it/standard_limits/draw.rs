//! Seeded names and values, up to the limits of the standard recipes.

use serde_json::{Value, json};

const KEY_MAX_BYTES: usize = 200;
const HOLDER_MAX_BYTES: usize = 64;
const META_MAX_BYTES: usize = 4096;

/// Number of shapes that [`Draw::value`] knows.
const SHAPES: u64 = 10;

/// Draws what a client sends. Each of the first seeds uses one shape of values, and everything at
/// its limit.
pub(crate) struct Draw {
    seed: u64,
    state: u64,
    /// Makes names differ.
    names: u64,
}

impl Draw {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, state: seed, names: 0 }
    }

    fn below(&mut self, bound: u64) -> u64 {
        // A linear congruential generator with Knuth's constants. Its high bits are random enough
        // for sizes.
        self.state = self
            .state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) % bound
    }

    /// Returns a number from 1 to `limit`, often the limit itself.
    pub(crate) fn size(&mut self, limit: usize) -> usize {
        if self.seed < SHAPES {
            return limit;
        }
        match self.below(4) {
            0 => limit,
            1 => 1 + self.below(limit.div_ceil(16) as u64) as usize,
            _ => 1 + self.below(limit as u64) as usize,
        }
    }

    /// Returns a name that wasn't drawn before, of at most `limit` bytes. Names differ only at
    /// their end.
    fn name(&mut self, limit: usize, filler: &str) -> String {
        self.names += 1;
        let number = self.names.to_string();
        filler.repeat(self.size(limit).saturating_sub(number.len()) / filler.len()) + &number
    }

    /// Returns up to `limit` different keys.
    pub(crate) fn keys(&mut self, limit: usize) -> Vec<String> {
        let filler = ["k", "ä", "kkkkkkkkkkkkkkk\""][(self.seed % 3) as usize];
        (0..self.size(limit)).map(|_| self.name(KEY_MAX_BYTES, filler)).collect()
    }

    pub(crate) fn holder(&mut self) -> String {
        self.name(HOLDER_MAX_BYTES, "h")
    }

    pub(crate) fn meta(&mut self) -> Value {
        self.value(META_MAX_BYTES)
    }

    /// Returns a value whose encoding has at most `limit` bytes. The shapes are those that cost
    /// most for their size.
    pub(crate) fn value(&mut self, limit: usize) -> Value {
        let room = self.size(limit).saturating_sub(2);
        let list = |item: Value| {
            Value::from(vec![item.clone(); (room + 1) / (item.to_string().len() + 1)])
        };

        match if self.seed < SHAPES { self.seed } else { self.below(SHAPES) } {
            0 => "x".repeat(room).into(),
            1 => "\n".repeat(room / 2).into(),
            2 => "ä".repeat(room / 2).into(),
            3 => list(json!(1)),
            4 => list(json!("")),
            5 => list(json!([[]])),
            6 => list(json!({"": 0})),
            7 => list(json!({"count": 2, "id": 1000, "sku": "A-0"})),
            8 => list(json!([[[[[[[[{}]]]]]]]])),
            _ => (0..room / 9).map(|number| (format!("{number:04}"), json!(0))).collect(),
        }
    }
}
