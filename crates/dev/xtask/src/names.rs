//! Checks that functions named like predicates (`is_`, `has_`, …) return a value.

use anyhow::Result;

use crate::sources;

const PREFIXES: [&str; 5] = ["is_", "has_", "can_", "may_", "should_"];

/// Returns one message per misnamed function in the workspace.
pub(crate) fn violations() -> Result<Vec<String>> {
    let mut violations = Vec::new();
    for (file, source) in sources::rust_files("*.rs")? {
        violations.extend(
            misnamed_functions(&source)
                .into_iter()
                .map(|(line, name)| format!("{file}:{line}: {name} is named like a predicate but returns nothing")),
        );
    }
    Ok(violations)
}

/// Returns the line number and name of each predicate-style function that returns nothing.
fn misnamed_functions(source: &str) -> Vec<(usize, String)> {
    let code = without_comments_and_literals(source);
    let mut misnamed = Vec::new();
    for (at, keyword) in code.match_indices("fn ") {
        let signature = code[at + keyword.len()..].trim_start();
        let name_end = signature.find(|ch| !is_identifier_char(ch)).unwrap_or(signature.len());
        let (name, rest) = signature.split_at(name_end);
        let is_keyword = !code[..at].ends_with(is_identifier_char);
        if is_keyword && PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !returns_value(rest) {
            misnamed.push((code[..at].matches('\n').count() + 1, name.to_owned()));
        }
    }
    misnamed
}

fn is_identifier_char(ch: char) -> bool {
    ch.is_alphanumeric() || ch == '_'
}

/// Returns whether the return type is anything but `()` or a future of `()`. `signature` starts after the function
/// name.
fn returns_value(signature: &str) -> bool {
    let is_end = |at: usize| {
        let rest = &signature[at..];
        rest.starts_with(['{', ';']) || rest.split_whitespace().next() == Some("where")
    };
    let mut depth = 0_u32;
    let mut previous = ' ';
    let mut arrow = None;
    let mut end = signature.len();
    for (at, ch) in signature.char_indices() {
        match ch {
            '>' if previous == '-' => arrow = arrow.or((depth == 0).then_some(at + 1)),
            '(' | '[' | '<' => depth += 1,
            ')' | ']' | '>' => depth = depth.saturating_sub(1),
            _ if depth == 0 && is_end(at) => {
                end = at;
                break;
            }
            _ => {}
        }
        previous = ch;
    }
    let return_type = arrow.map_or("", |arrow| &signature[arrow..end]);
    let return_type: String = return_type.split_whitespace().collect();
    let is_empty_future = return_type.contains("Future<Output=()>")
        || (return_type.starts_with("BoxFuture<") && (return_type.ends_with(",()>") || return_type.ends_with("<()>")));
    !(return_type.is_empty() || return_type == "()" || is_empty_future)
}

/// Replaces comments and string and character literals with spaces, preserving line numbers.
fn without_comments_and_literals(source: &str) -> String {
    let mut code = String::with_capacity(source.len());
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        let skipped = comment_or_literal_len(rest);
        let (text, after) = rest.split_at(skipped.max(first.len_utf8()));
        if skipped == 0 {
            code.push(first);
        } else {
            code.extend(text.chars().map(|ch| if ch == '\n' { '\n' } else { ' ' }));
        }
        rest = after;
    }
    code
}

/// Returns the byte length of the comment or literal at the start of `source`, or 0 if there is none.
fn comment_or_literal_len(source: &str) -> usize {
    let up_to = |end: &str, from: usize| {
        let found = source[from..].find(end);
        found.map_or(source.len(), |at| from + at + end.len())
    };
    if source.starts_with("//") {
        return source.find('\n').unwrap_or(source.len());
    }
    if source.starts_with("/*") {
        return block_comment_len(source);
    }
    if source.starts_with('"') {
        return quoted_literal_len(source, '"');
    }
    if let Some(raw) = source.strip_prefix('r') {
        let hashes = raw.len() - raw.trim_start_matches('#').len();
        if raw[hashes..].starts_with('"') {
            return up_to(&format!("\"{}", &raw[..hashes]), hashes + 2);
        }
    }
    // `'a'` and `'\n'` are character literals, but `'a` is a lifetime.
    let is_character = source.starts_with("'\\") || source.chars().nth(2) == Some('\'');
    if source.starts_with('\'') && is_character {
        return quoted_literal_len(source, '\'');
    }
    0
}

/// Returns the byte length of a quoted literal, honoring backslash escapes.
fn quoted_literal_len(source: &str, quote: char) -> usize {
    let mut chars = source.char_indices().skip(1);
    while let Some((at, ch)) = chars.next() {
        if ch == '\\' {
            chars.next();
        } else if ch == quote {
            return at + 1;
        }
    }
    source.len()
}

/// Returns the byte length of a possibly nested block comment.
fn block_comment_len(source: &str) -> usize {
    let mut depth = 0_u32;
    let mut at = 0;
    while at < source.len() {
        let rest = &source.as_bytes()[at..];
        if rest.starts_with(b"/*") {
            depth += 1;
            at += 2;
        } else if rest.starts_with(b"*/") {
            depth -= 1;
            at += 2;
            if depth == 0 {
                return at;
            }
        } else {
            at += 1;
        }
    }
    source.len()
}

#[cfg(test)]
mod tests {
    use super::misnamed_functions;

    fn check(source: &str, expected: &[(usize, &str)]) {
        let found = misnamed_functions(source);
        let found: Vec<_> = found.iter().map(|(line, name)| (*line, name.as_str())).collect();
        assert_eq!(found, expected, "{source}");
    }

    #[test]
    fn predicate_must_return_value() {
        check("fn is_open(&self) -> bool { true }", &[]);
        check("fn is_open(&self) {}", &[(1, "is_open")]);
        check("fn is_open(&self) -> () {}", &[(1, "is_open")]);
        check("pub(crate) fn has_read(&mut self) {}", &[(1, "has_read")]);
        check(
            "fn can_go(); fn may_go(); fn should_go();",
            &[(1, "can_go"), (1, "may_go"), (1, "should_go")],
        );
        check("fn mark_read(&mut self) {} fn island() {} fn this_is_it() {}", &[]);
        check("fn has_role(&self) -> Result<()> { Ok(()) }", &[]);
    }

    #[test]
    fn handles_multiline_signatures_and_where_clauses() {
        let source = "trait T {\n    fn is_one(\n        &self,\n        name: &str,\n    ) -> bool;\n\n    fn is_two(\n        &self,\n    );\n}";
        check(source, &[(7, "is_two")]);
        check(
            "fn is_any<F>(f: F)\nwhere\n    F: Fn(u8) -> bool,\n{}",
            &[(1, "is_any")],
        );
        check("fn is_any<F>(f: F) -> bool\nwhere\n    F: Fn(u8),\n{ true }", &[]);
    }

    #[test]
    fn ignores_return_types_of_closure_parameters() {
        check("fn is_any(f: impl Fn(u8) -> bool) {}", &[(1, "is_any")]);
        check("fn is_any<F: Fn(u8) -> bool>(f: F) {}", &[(1, "is_any")]);
        check("fn is_any(f: impl Fn(&[u8; 4]), g: fn()) -> bool { true }", &[]);
    }

    #[test]
    fn unit_future_counts_as_no_value() {
        check(
            "fn is_up(&self) -> impl Future<Output = ()> + Send { async {} }",
            &[(1, "is_up")],
        );
        check("fn is_up(&self) -> BoxFuture<'static, ()> {}", &[(1, "is_up")]);
        check("async fn is_up(&self) {}", &[(1, "is_up")]);
        check("fn is_up(&self) -> impl Future<Output = bool> { async { true } }", &[]);
        check("async fn is_up(&self) -> bool { true }", &[]);
    }

    #[test]
    fn comments_and_literals_are_skipped() {
        check(
            "// fn is_a() {}\n/* /* */ fn is_b() {} */\nfn is_c() {}",
            &[(3, "is_c")],
        );
        check(
            r##"let s = "\" fn is_a() {}"; let r = r#"" fn is_b() {}"#; fn is_c() {}"##,
            &[(1, "is_c")],
        );
        check("let q = ['\"', '\\'', '{']; fn is_c<'a>(a: &'a str) {}", &[(1, "is_c")]);
        check("fn is_open(/* -> bool */ &self) {}", &[(1, "is_open")]);
    }
}
