//! The macro `text!`. The crate `i18n` exports it; use it from there.

use std::collections::BTreeMap;

use proc_macro::{Delimiter, Group, Literal, Span, TokenStream, TokenTree};

pub(crate) fn generate(input: TokenStream) -> TokenStream {
    expand(input).unwrap_or_else(|Wrong(span, why)| error(span, &why))
}

/// Position and description of an error.
struct Wrong(Span, String);

fn expand(input: TokenStream) -> Result<TokenStream, Wrong> {
    let mut arguments = split(input).into_iter();
    let template = arguments.next().unwrap_or_default();
    let [template] = template.as_slice() else {
        return Err(Wrong(Span::call_site(), "the template is one string".to_owned()));
    };
    let span = template.span();
    let mut given = named(arguments)?;
    let mut output = code("::i18n::Text::new");
    output.extend([in_parentheses(template.clone().into())]);
    for name in placeholders(&template.to_string()).map_err(|why| Wrong(span, why))? {
        let value = given.remove(&name).map_or_else(
            || TokenTree::Ident(proc_macro::Ident::new(&name, span)).into(),
            |(_, value)| value,
        );
        let mut arguments = TokenStream::from(TokenTree::Literal(Literal::string(&name)));
        arguments.extend(code(", ::i18n::value!"));
        arguments.extend([in_parentheses(value)]);
        output.extend(code(".with"));
        output.extend([in_parentheses(arguments)]);
    }
    match given.into_iter().next() {
        Some((name, (span, _))) => Err(Wrong(span, format!("the template has no {{{name}}}"))),
        None => Ok(output),
    }
}

/// Splits the input at its commas. Commas inside parentheses do not count.
fn split(input: TokenStream) -> Vec<Vec<TokenTree>> {
    let mut parts = vec![Vec::new()];
    for token in input {
        match (&token, parts.last_mut()) {
            (TokenTree::Punct(sign), _) if sign.as_char() == ',' => parts.push(Vec::new()),
            (_, Some(part)) => part.push(token),
            (_, None) => {}
        }
    }
    // A comma may follow the last argument.
    parts.retain(|part| !part.is_empty());
    parts
}

/// Reads the arguments `name = value`.
fn named(arguments: impl Iterator<Item = Vec<TokenTree>>) -> Result<BTreeMap<String, (Span, TokenStream)>, Wrong> {
    let mut values = BTreeMap::new();
    for argument in arguments {
        match argument.as_slice() {
            [TokenTree::Ident(name), TokenTree::Punct(sign), value @ ..] if sign.as_char() == '=' => {
                values.insert(name.to_string(), (name.span(), value.iter().cloned().collect()));
            }
            other => {
                let span = other.first().map_or_else(Span::call_site, TokenTree::span);
                return Err(Wrong(span, "a value is given as name = value".to_owned()));
            }
        }
    }
    Ok(values)
}

/// The different names in braces, in their order.
fn placeholders(template: &str) -> Result<Vec<String>, String> {
    let mut names = Vec::new();
    for part in template.split('{').skip(1) {
        let name = part.split('}').next().unwrap_or_default();
        let is_name = name.starts_with(|first: char| first.is_ascii_lowercase())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !is_name {
            return Err(format!("{{{name}}} is not the name of a value"));
        }
        if !names.iter().any(|known| known == name) {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

fn code(text: &str) -> TokenStream {
    text.parse().expect("the macro's own code is correct")
}

fn in_parentheses(tokens: TokenStream) -> TokenTree {
    Group::new(Delimiter::Parenthesis, tokens).into()
}

/// Code that reports an error at this position.
fn error(span: Span, why: &str) -> TokenStream {
    let tokens = code(&format!("::core::compile_error! {{ {why:?} }}"));
    tokens
        .into_iter()
        .map(|mut token| {
            token.set_span(span);
            token
        })
        .collect()
}
