//! Implementation of `text!`, which `i18n` re-exports.

use std::collections::BTreeMap;

use proc_macro::{Delimiter, Group, Literal, Span, TokenStream, TokenTree};

pub(crate) fn generate(input: TokenStream) -> TokenStream {
    expand(input).unwrap_or_else(|ExpandError(span, message)| error(span, &message))
}

/// A compile error's location and message.
struct ExpandError(Span, String);

fn expand(input: TokenStream) -> Result<TokenStream, ExpandError> {
    let mut arguments = split_arguments(input).into_iter();
    let template = arguments.next().unwrap_or_default();
    let [template] = template.as_slice() else {
        return Err(ExpandError(
            Span::call_site(),
            "the template must be a single string literal".to_owned(),
        ));
    };
    let span = template.span();
    let mut named_values = parse_named_arguments(arguments)?;

    let mut output = tokenize("::i18n::Text::new");
    output.extend([parenthesize(template.clone().into())]);
    for name in placeholders(&template.to_string()).map_err(|message| ExpandError(span, message))? {
        let value = named_values.remove(&name).map_or_else(
            || TokenTree::Ident(proc_macro::Ident::new(&name, span)).into(),
            |(_, value)| value,
        );
        let mut arguments = TokenStream::from(TokenTree::Literal(Literal::string(&name)));
        arguments.extend(tokenize(", ::i18n::value!"));
        arguments.extend([parenthesize(value)]);
        output.extend(tokenize(".with"));
        output.extend([parenthesize(arguments)]);
    }

    match named_values.into_iter().next() {
        Some((name, (span, _))) => Err(ExpandError(span, format!("the template has no {{{name}}} placeholder"))),
        None => Ok(output),
    }
}

/// Splits the input at top-level commas.
fn split_arguments(input: TokenStream) -> Vec<Vec<TokenTree>> {
    let mut parts = vec![Vec::new()];
    for token in input {
        match (&token, parts.last_mut()) {
            (TokenTree::Punct(punct), _) if punct.as_char() == ',' => parts.push(Vec::new()),
            (_, Some(part)) => part.push(token),
            (_, None) => {}
        }
    }
    // Allow a trailing comma.
    parts.retain(|part| !part.is_empty());
    parts
}

/// Parses `name = value` arguments.
fn parse_named_arguments(
    arguments: impl Iterator<Item = Vec<TokenTree>>,
) -> Result<BTreeMap<String, (Span, TokenStream)>, ExpandError> {
    let mut values = BTreeMap::new();
    for argument in arguments {
        match argument.as_slice() {
            [TokenTree::Ident(name), TokenTree::Punct(punct), value @ ..] if punct.as_char() == '=' => {
                values.insert(name.to_string(), (name.span(), value.iter().cloned().collect()));
            }
            other => {
                let span = other.first().map_or_else(Span::call_site, TokenTree::span);
                return Err(ExpandError(span, "expected name = value".to_owned()));
            }
        }
    }
    Ok(values)
}

/// Returns the distinct placeholder names in order of first appearance.
fn placeholders(template: &str) -> Result<Vec<String>, String> {
    let mut names = Vec::new();
    for part in template.split('{').skip(1) {
        let name = part.split('}').next().unwrap_or_default();
        let is_name = name.starts_with(|first: char| first.is_ascii_lowercase())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !is_name {
            return Err(format!("invalid placeholder {{{name}}}"));
        }
        if !names.iter().any(|existing| existing == name) {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

fn tokenize(text: &str) -> TokenStream {
    text.parse().expect("generated code is syntactically valid")
}

fn parenthesize(tokens: TokenStream) -> TokenTree {
    Group::new(Delimiter::Parenthesis, tokens).into()
}

/// Generates a `compile_error!` invocation at `span`.
fn error(span: Span, message: &str) -> TokenStream {
    let tokens = tokenize(&format!("::core::compile_error! {{ {message:?} }}"));
    tokens
        .into_iter()
        .map(|mut token| {
            token.set_span(span);
            token
        })
        .collect()
}
