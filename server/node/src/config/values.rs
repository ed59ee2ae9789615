//! Reads single values: from TOML, or from text in the environment and flags. An error names the
//! place and the expected value.
//!
//! Not here: contradictions between values (`check.rs`).

use std::collections::BTreeMap;

use toml::{Table, Value};

use super::{
    Setting,
    keys::{GIB, KEYS, KIB, Key, Kind, MIB},
};
use crate::config::ConfigError;

/// Returns the environment variable that sets a key.
pub(super) fn variable(key: &str) -> String {
    format!("QUORATE_{}", key.to_uppercase().replace('.', "__"))
}

/// Returns the key with that name, or an error that suggests the nearest one.
pub(super) fn find(
    name: &str,
    place: &str,
    show: impl Fn(&str) -> String,
) -> Result<&'static Key, ConfigError> {
    if let Some(key) = KEYS.iter().find(|key| key.name == name) {
        return Ok(key);
    }

    let last = |key: &str| key.rsplit('.').next().unwrap_or_default().to_owned();
    // A key in the wrong section is as common as a typo.
    let nearest = KEYS
        .iter()
        .map(|key| {
            let same_name_score = if last(key.name) == last(name) { 0.95 } else { 0.0 };
            (strsim::jaro_winkler(key.name, name).max(same_name_score), key.name)
        })
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .filter(|(likeness, _)| *likeness > 0.75);
    let advice = match nearest {
        Some((_, key)) => format!("did you mean {}?", show(key)),
        None => "see `quorate options` for all keys".into(),
    };

    let prefix = if place == show(name) || !name.contains('.') {
        String::new()
    } else {
        format!("{place}: ")
    };
    Err(ConfigError(format!("{prefix}unknown key {}; {advice}", show(name))))
}

pub(super) fn read_file(
    name: &str,
    text: &str,
    settings: &mut BTreeMap<&'static str, Setting>,
) -> Result<(), ConfigError> {
    let line = |at: usize| text[..at.min(text.len())].matches('\n').count() + 1;
    let table = toml::de::DeTable::parse(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        let wrong = text.lines().nth(line(at) - 1).unwrap_or_default();
        let message = error.message().replace('\n', ", ");
        ConfigError(format!("{name}:{}: not TOML: {message}{}", line(at), seen(wrong)))
    })?;

    let values: Table = toml::from_str(text)
        .map_err(|error| ConfigError(format!("{name}: not TOML: {}", error.message())))?;
    let values = Value::Table(values);
    let place = |at: usize| format!("{name}:{}", line(at));
    read_section("", table.get_ref(), &values, &place, settings)
}

/// Describes what is wrong with a line that is not TOML, if it is hard to see. The value isn't
/// repeated: it may be a secret.
pub(super) fn seen(line: &str) -> String {
    if line.trim_start().starts_with("```") {
        return "; remove the Markdown fence".into();
    }

    // Text from a web page or a word processor may have blanks, quotes and full-width letters that
    // only look like ASCII.
    let looks_usual = |c: &char| {
        !c.is_ascii()
            && (c.is_whitespace()
                || matches!(c, '\u{2018}'..='\u{201f}' | '\u{200b}' | '\u{ff01}'..='\u{ff5e}'))
    };
    match line.chars().find(looks_usual) {
        Some(letter) => {
            format!(
                "; the line has the character U+{:04X}, which only looks usual: type it again",
                letter as u32
            )
        }
        None => format!(", at {:?}", line.split('=').next().unwrap_or_default().trim()),
    }
}

/// Reads a table of the file and the tables in it. `prefix`: the table's name and a dot, or empty.
fn read_section(
    prefix: &str,
    table: &toml::de::DeTable<'_>,
    values: &Value,
    place: &impl Fn(usize) -> String,
    settings: &mut BTreeMap<&'static str, Setting>,
) -> Result<(), ConfigError> {
    for (key, inner) in table {
        let name = format!("{prefix}{}", key.get_ref());
        let origin = place(key.span().start);
        let value = values.get(key.get_ref().as_ref()).expect("both readings are of the same text");
        if let Some(section) = inner.get_ref().as_table() {
            read_section(&format!("{name}."), section, value, place, settings)?;
            continue;
        }

        let found = find(&name, &origin, str::to_owned).map_err(|error| match prefix {
            "" => ConfigError(format!("{origin}: {error}")),
            _ => error,
        })?;
        settings
            .insert(found.name, Setting { value: checked(found, value.clone(), &origin)?, origin });
    }
    Ok(())
}

/// Parses a value that is given as text: by environment, flag or table of defaults.
pub(super) fn from_text(key: &Key, text: &str, origin: &str) -> Result<Value, ConfigError> {
    let value = match key.kind {
        Kind::Number { .. } => match text.parse::<i64>() {
            Ok(number) => Value::Integer(number),
            Err(_) => Value::String(text.into()),
        },
        Kind::Flag => match text {
            "true" | "1" => Value::Boolean(true),
            "false" | "0" => Value::Boolean(false),
            _ => Value::String(text.into()),
        },
        Kind::Addresses | Kind::Blocks | Kind::Hosts | Kind::Identities | Kind::Origins => {
            let separator = if key.kind == Kind::Identities { ';' } else { ',' };
            let parts = text.split(separator).map(str::trim).filter(|part| !part.is_empty());
            Value::Array(parts.map(|part| Value::String(part.into())).collect())
        }
        _ => Value::String(text.into()),
    };

    checked(key, value, origin)
}

/// Returns the value in its final form, if it has the right type and is within its limits.
fn checked(key: &Key, value: Value, origin: &str) -> Result<Value, ConfigError> {
    let wrong = |expected: String| {
        let text = value.to_string();
        let text = text.trim_matches('"');
        Err(ConfigError(format!("{origin}: {} is {text}, expected {expected}", key.name)))
    };

    match (key.kind, &value) {
        (Kind::Number { unit, min, max }, _) => {
            let number = match &value {
                Value::Integer(number) => u64::try_from(*number).ok(),
                Value::String(text) if unit == "bytes" => size(text),
                // A number in quotes is accepted, too.
                Value::String(text) => text.trim().parse().ok(),
                _ => None,
            };
            match number {
                Some(number) if (min..=max).contains(&number) => Ok(Value::Integer(
                    i64::try_from(number).expect("no limit of the table is that large"),
                )),
                _ => wrong(format!("a number of {unit} from {min} to {max}")),
            }
        }
        (Kind::Flag, Value::Boolean(_)) => Ok(value),
        (Kind::Flag, _) => wrong("true or false".into()),
        (Kind::Text, Value::String(_)) => Ok(value),
        (Kind::Advertised, Value::String(text)) if text.is_empty() => Ok(value),
        (Kind::Address | Kind::Advertised, Value::String(text)) if is_address(text) => Ok(value),
        (Kind::Address | Kind::Advertised, _) => wrong("host:port".into()),
        (Kind::Addresses, Value::Array(parts))
            if parts.iter().all(|part| part.as_str().is_some_and(is_address)) =>
        {
            Ok(value)
        }
        (Kind::Addresses, _) => wrong("a list of host:port".into()),
        (Kind::Blocks, Value::Array(parts))
            if parts.iter().all(|part| part.as_str().is_some_and(is_block)) =>
        {
            Ok(value)
        }
        (Kind::Blocks, _) => wrong("a list of IP addresses and blocks, such as 10.0.1.0/24".into()),
        (Kind::Hosts, Value::Array(parts))
            if parts.iter().all(|part| part.as_str().is_some_and(is_host)) =>
        {
            Ok(value)
        }
        (Kind::Hosts, _) => wrong("a list of host names without ports".into()),
        (Kind::Identities, Value::Array(parts))
            if parts.iter().all(|part| part.as_str().is_some_and(is_identity)) =>
        {
            Ok(value)
        }
        (Kind::Identities, _) => {
            wrong("a list of x509:SUBJECT, digest:USER:HASH or ip:ADDRESS".into())
        }
        (Kind::Origins, Value::Array(parts))
            if parts.iter().all(|part| part.as_str().is_some_and(is_origin)) =>
        {
            Ok(value)
        }
        (Kind::Origins, _) => wrong("a list of origins, such as https://app.example, or *".into()),
        (Kind::OneOf(choices), Value::String(text)) if choices.contains(&text.as_str()) => {
            Ok(value)
        }
        (Kind::OneOf(choices), _) => wrong(choices.join(" or ")),
        (Kind::Text, _) => wrong("text".into()),
    }
}

/// Whether a connection can have this identity. The length distinguishes a digest from a password.
fn is_identity(text: &str) -> bool {
    match text.split_once(':') {
        Some(("x509" | "ip", id)) => !id.is_empty(),
        Some(("digest", id)) => {
            id.split_once(':').is_some_and(|(user, hash)| !user.is_empty() && hash.len() == 28)
        }
        _ => false,
    }
}

/// Whether a browser can send this as the origin of a page: a scheme, a host and optionally a port.
fn is_origin(text: &str) -> bool {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "+-.:[]".contains(c);
    let host = text.split_once("://").map(|(_, host)| host);
    text == "*"
        || text.matches("://").count() == 1
            && host.is_some_and(|host| !host.is_empty() && host.chars().all(good))
}

fn is_block(text: &str) -> bool {
    let (host, bits) = text.split_once('/').map_or((text, None), |(host, bits)| (host, Some(bits)));
    let Ok(host) = host.parse::<std::net::IpAddr>() else { return false };
    bits.is_none_or(|bits| {
        bits.parse().is_ok_and(|bits: u32| bits <= if host.is_ipv4() { 32 } else { 128 })
    })
}

fn is_host(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "-._".contains(c))
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let host_is_good = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(inner) => inner.parse::<std::net::Ipv6Addr>().is_ok(),
        None => is_host(host),
    };
    host_is_good && port.parse::<u16>().is_ok()
}

/// Parses a size, such as `64MiB`, `512 KiB`, `1GiB` or `4096`, into bytes.
pub(super) fn size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let unit = match text[digits.len()..].trim() {
        "" | "B" => 1,
        "KiB" => KIB,
        "MiB" => MIB,
        "GiB" => GIB,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(unit)
}
