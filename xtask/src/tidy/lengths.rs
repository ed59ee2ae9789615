//! Checks the lengths of files, functions and comment lines.
//!
//! Blank lines never count, so that there is no reason to remove one. Not here: the width of code,
//! which is rustfmt's.

/// Maximum length of a source file. A longer one usually does more than one thing.
const FILE_MAX_LINES: usize = 800;

/// Maximum length of a Rust function, from its signature to its closing brace.
const FUNCTION_MAX_LINES: usize = 100;

/// Maximum width of a comment: that of code in rustfmt.toml.
const COMMENT_MAX_COLUMNS: usize = 100;

/// Returns an error for a source file that is too long.
pub(super) fn check_file(file: &str, text: &str) -> Option<String> {
    let lines = count_filled(text.lines());
    (lines > FILE_MAX_LINES).then(|| {
        format!(
            "{file}: {lines} lines that aren't blank, limit {FILE_MAX_LINES}: \
             split it by what it does"
        )
    })
}

/// Reports the comment lines that are too wide. Rows of tables can't be wrapped, so they may be.
pub(super) fn check_comments(text: &str, complain: &mut dyn FnMut(usize, String)) {
    for (at, line) in text.lines().enumerate() {
        let Some(comment) = line.trim_start().strip_prefix("//") else { continue };
        let is_table = comment.trim_start_matches(['/', '!', ' ']).starts_with('|');
        let columns = line.chars().count();
        if columns > COMMENT_MAX_COLUMNS && !is_table {
            complain(
                at + 1,
                format!("a comment of {columns} columns, limit {COMMENT_MAX_COLUMNS}"),
            );
        }
    }
}

/// Reports the functions that are too long. `stripped` is the text without comments and literals.
pub(super) fn check_functions(text: &str, stripped: &str, complain: &mut dyn FnMut(usize, String)) {
    for (start, _) in stripped.match_indices("fn ") {
        let is_keyword = start == 0 || stripped[..start].ends_with([' ', '\n']);
        let Some(length) = function_length(&stripped[start..]).filter(|_| is_keyword) else {
            continue;
        };

        let first_line = stripped[..start].matches('\n').count();
        let line_count = stripped[start..start + length].lines().count();
        let lines = count_filled(text.lines().skip(first_line).take(line_count));
        if lines > FUNCTION_MAX_LINES {
            let problem = format!("a function of {lines} lines, limit {FUNCTION_MAX_LINES}");
            complain(first_line + 1, format!("{problem}: give its steps functions of their own"));
        }
    }
}

/// Returns the length in bytes of the function with which `code` begins, if it has a body.
fn function_length(code: &str) -> Option<usize> {
    let mut depth = 0_usize;
    for (at, character) in code.char_indices() {
        match character {
            '(' | '[' | '{' => depth += 1,
            '}' if depth == 1 => return Some(at + 1),
            ')' | ']' | '}' => depth = depth.checked_sub(1)?,
            ';' if depth == 0 => return None,
            _ => {}
        }
    }
    None
}

fn count_filled<'a>(lines: impl Iterator<Item = &'a str>) -> usize {
    lines.filter(|line| !line.trim().is_empty()).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::source::strip;

    #[test]
    fn long_files_are_refused_and_blank_lines_do_not_count() {
        assert_eq!(check_file("a.py", &"x\n\n".repeat(800)), None);

        let refused = check_file("a.py", &"x\n".repeat(801)).expect("too long");
        assert!(refused.starts_with("a.py: 801 lines that aren't blank, limit 800"), "{refused}");
    }

    #[test]
    fn long_functions_are_refused_and_blank_lines_do_not_count() {
        let complaints = |statements: usize| {
            let body = "    call(\"}\", [0; 2]);\n\n".repeat(statements);
            let text = format!("trait T {{ fn a(); }}\nfn b(c: [u8; 2]) {{\n{body}}}\n");
            let mut found = Vec::new();
            check_functions(&text, &strip(&text), &mut |line, what| found.push((line, what)));
            found
        };
        assert_eq!(complaints(98), []);

        let [(line, what)] = &complaints(99)[..] else { panic!("one function is too long") };
        assert_eq!(*line, 2);
        assert!(what.starts_with("a function of 101 lines, limit 100"), "{what}");
    }
}
