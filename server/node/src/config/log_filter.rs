//! Parses the value of `log.level`: a level, and levels of single modules. A word that is neither
//! would silently turn the log off, so it is refused.

use tracing_subscriber::EnvFilter;

const LEVELS: [&str; 6] = ["error", "warn", "info", "debug", "trace", "off"];

/// Parses a filter.
///
/// Errors: the word that is wrong, and what is expected.
pub fn read(text: &str) -> Result<EnvFilter, String> {
    let expected = "expected error, warn, info, debug or trace, also per module: \
        info,quorate_server::session=debug";
    if text.trim().is_empty() {
        return Err(format!("it is empty; {expected}"));
    }

    let directives: Vec<&str> =
        text.split(',').map(str::trim).filter(|directive| !directive.is_empty()).collect();
    for directive in &directives {
        // Filters by span and field have a syntax of their own, which the library checks.
        if directive.contains(['[', '{']) {
            continue;
        }
        let (module, level) = directive
            .rsplit_once('=')
            .map_or((None, *directive), |(module, level)| (Some(module), level));
        let is_level = LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level));
        // A module alone means all of its events.
        let is_module = module.is_none()
            && (level.contains("::") || level.starts_with("quorate") || level == "openraft");
        if !is_level && !is_module {
            return Err(format!("{level:?} is no level; {expected}"));
        }
    }

    // openraft warns about each attempt to reach a failed peer, several times a second. The
    // server's own log says when a peer is lost and found again. To see openraft's warnings, name
    // it in the filter.
    let quiet = if text.contains("openraft") { "" } else { "openraft=error," };
    EnvFilter::try_new(format!("{quiet}{}", directives.join(",")))
        .map_err(|error| format!("{error}; {expected}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_that_are_no_level_are_refused() {
        for good in [
            "info",
            "WARN",
            "info, openraft=error",
            "quorate_server::session=debug",
            "quorate_server",
            "off",
            "info,",
        ] {
            assert!(read(good).is_ok(), "{good}");
        }
        for bad in
            ["warning", "verbose", "info.", "", " ", "info,foo=bar", "ｉｎｆｏ", "info;debug"]
        {
            let why = read(bad).expect_err(bad);
            assert!(why.contains("expected error, warn"), "{why}");
        }
    }
}
