//! Procedural macros. Use them through the crates that re-export them.

mod properties;
mod text;

use proc_macro::TokenStream;

/// Creates a `Text` from an English template: `text!("{file} is valid for {domain}")`.
///
/// Each placeholder captures the variable of the same name, unless a named argument is given, as in
/// `text!("node {id}", id = node.id())`. Arguments must implement `Translatable` or `Display`. A template without
/// placeholders can be used in constants.
#[proc_macro]
pub fn text(input: TokenStream) -> TokenStream {
    text::generate(input)
}

/// Implements `Properties` and `Default` for a settings struct.
#[proc_macro_derive(Properties, attributes(property, properties, default, effects))]
pub fn derive_properties(input: TokenStream) -> TokenStream {
    properties::derive(input)
}
