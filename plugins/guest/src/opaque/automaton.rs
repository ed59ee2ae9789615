//! The syntax of JSON as a table, which is computed when the crate is compiled.
//!
//! A state is what may come next, and in which context. A table can't count brackets, so it returns
//! an action for them. Not here: carrying out the actions.

/// Where a value is.
#[derive(Clone, Copy)]
pub(super) enum Context {
    /// In no container.
    Top,
    List,
    /// The value of a field.
    Object,
    /// The name of a field.
    Name,
}

const CONTEXTS: [Context; 4] = [Context::Top, Context::List, Context::Object, Context::Name];

macro_rules! expectations {
    ($($name:ident)*) => {
        /// What may come next. [`after`] shows the meaning of each.
        #[derive(Clone, Copy)]
        pub(super) enum Expect { $($name),* }

        const EXPECTATIONS: &[Expect] = &[$(Expect::$name),*];
    };
}

expectations! {
    // `is_in_text` relies on this one being first.
    Text Escape Hex1 Hex2AfterD Hex2 Hex3 Hex4 HighHex3 HighHex4 LowBackslash LowU LowHex1 LowHex2
    Value ValueOrClose AfterValue
    FirstDigit AfterZero Integer FirstDecimal Decimals ExponentSign FirstExponentDigit Exponent
    TrueR TrueU FalseA FalseL FalseS LastE NullU NullL LastL
}

/// Results of the table from this one on are no states, but actions.
pub(super) const FIRST_ACTION: u8 = (EXPECTATIONS.len() * CONTEXTS.len()) as u8;
pub(super) const CLOSE: u8 = FIRST_ACTION;
pub(super) const OPEN_LIST: u8 = FIRST_ACTION + 1;
pub(super) const OPEN_OBJECT: u8 = FIRST_ACTION + 2;
/// A text that is in no container has ended.
pub(super) const TEXT_ENDS: u8 = FIRST_ACTION + 3;
const INVALID: u8 = FIRST_ACTION + 4;

pub(super) const fn state(expect: Expect, context: Context) -> u8 {
    expect as u8 * CONTEXTS.len() as u8 + context as u8
}

/// Whether ordinary characters of a text leave this state unchanged.
#[inline(always)]
pub(super) const fn is_in_text(state: u8) -> bool {
    state < CONTEXTS.len() as u8
}

/// Returns the state or action that follows from a byte.
#[inline(always)]
pub(super) fn next(state: u8, byte: u8) -> u8 {
    let at = usize::from(state) * CLASSES.len() + usize::from(CLASS_OF[usize::from(byte)]);
    TABLE.get(at).copied().unwrap_or(INVALID)
}

/// One byte of each class of bytes that the syntax doesn't tell apart. The table has a column for
/// each.
const CLASSES: &[u8] = b"x\0\n \"\\/[]{},:-+.018aAbcdeEflnrstu";

static CLASS_OF: [u8; 256] = {
    let mut classes = [0; 256];
    let mut byte = 0;
    while byte < classes.len() {
        let example = match byte as u8 {
            b'\t' | b'\n' | b'\r' => b'\n',
            0..=0x1f => 0,
            b'1'..=b'7' => b'1',
            b'9' => b'8',
            b'B' => b'A',
            b'C' | b'F' => b'c',
            b'D' => b'd',
            other => other,
        };
        let mut class = CLASSES.len() - 1;
        while class > 0 && CLASSES[class] != example {
            class -= 1;
        }
        classes[byte] = class as u8;
        byte += 1;
    }
    classes
};

static TABLE: [u8; FIRST_ACTION as usize * CLASSES.len()] = {
    let mut table = [INVALID; FIRST_ACTION as usize * CLASSES.len()];
    let mut at = 0;
    while at < table.len() {
        let state = at / CLASSES.len();
        let expect = EXPECTATIONS[state / CONTEXTS.len()];
        table[at] = after(expect, CONTEXTS[state % CONTEXTS.len()], CLASSES[at % CLASSES.len()]);
        at += 1;
    }
    table
};

/// The rules of the syntax: returns the state or action that follows from a byte.
const fn after(expect: Expect, context: Context, byte: u8) -> u8 {
    use Expect::*;

    let next = match (expect, context, byte) {
        (Value | ValueOrClose | AfterValue, _, b' ' | b'\n') => expect,
        (ValueOrClose | AfterValue, Context::List, b']')
        | (ValueOrClose, Context::Name, b'}')
        | (AfterValue, Context::Object, b'}') => return CLOSE,
        (AfterValue, Context::List, b',') => Value,
        (AfterValue, Context::Object, b',') => return state(Value, Context::Name),
        (AfterValue, Context::Name, b':') => return state(Value, Context::Object),

        (Value | ValueOrClose, _, b'"') => Text,
        (Value | ValueOrClose, Context::Name, _) => return INVALID,
        (Value | ValueOrClose, _, b'[') => return OPEN_LIST,
        (Value | ValueOrClose, _, b'{') => return OPEN_OBJECT,

        (Text, Context::Top, b'"') => return TEXT_ENDS,
        (Text, _, b'"') => AfterValue,
        (Text, _, b'\\') => Escape,
        (Text, _, b' '..) | (Escape, _, b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => {
            Text
        }
        (Escape, _, b'u') => Hex1,

        // A character from \ud800 to \udbff must be followed by one from \udc00 to \udfff, which
        // can't stand alone.
        (Hex1, _, b'd') => Hex2AfterD,
        (Hex2AfterD, _, b'0' | b'1') | (LowHex2, _, b'c'..=b'f' | b'E') => Hex3,
        (Hex2AfterD, _, b'8' | b'a' | b'b' | b'A') => HighHex3,
        (Hex1, _, _) if byte.is_ascii_hexdigit() => Hex2,
        (Hex2, _, _) if byte.is_ascii_hexdigit() => Hex3,
        (Hex3, _, _) if byte.is_ascii_hexdigit() => Hex4,
        (Hex4, _, _) if byte.is_ascii_hexdigit() => Text,
        (HighHex3, _, _) if byte.is_ascii_hexdigit() => HighHex4,
        (HighHex4, _, _) if byte.is_ascii_hexdigit() => LowBackslash,
        (LowBackslash, _, b'\\') => LowU,
        (LowU, _, b'u') => LowHex1,
        (LowHex1, _, b'd') => LowHex2,

        (Value | ValueOrClose, _, b'-') => FirstDigit,
        (Value | ValueOrClose | FirstDigit, _, b'0') => AfterZero,
        (Value | ValueOrClose | FirstDigit | Integer, _, b'0'..=b'9') => Integer,
        (AfterZero | Integer, _, b'.') => FirstDecimal,
        (FirstDecimal | Decimals, _, b'0'..=b'9') => Decimals,
        (AfterZero | Integer | Decimals, _, b'e' | b'E') => ExponentSign,
        (ExponentSign, _, b'+' | b'-') => FirstExponentDigit,
        (ExponentSign | FirstExponentDigit | Exponent, _, b'0'..=b'9') => Exponent,
        (AfterZero | Integer | Decimals | Exponent, _, _) => {
            return after(AfterValue, context, byte)
        }

        (Value | ValueOrClose, _, b't') => TrueR,
        (Value | ValueOrClose, _, b'f') => FalseA,
        (Value | ValueOrClose, _, b'n') => NullU,
        (TrueR, _, b'r') => TrueU,
        (FalseA, _, b'a') => FalseL,
        (FalseL, _, b'l') => FalseS,
        (TrueU, _, b'u') | (FalseS, _, b's') => LastE,
        (NullU, _, b'u') => NullL,
        (NullL, _, b'l') => LastL,
        (LastE, _, b'e') | (LastL, _, b'l') => AfterValue,

        _ => return INVALID,
    };
    state(next, context)
}
