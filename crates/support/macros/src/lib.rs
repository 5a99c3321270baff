//! Procedural macros. Use them through the crates that re-export them.

mod properties;
mod text;

use proc_macro::TokenStream;

/// Creates a `Text` from an English template: `text!("{file} is valid for {domain}")`.
///
/// A value is the variable with the name in braces, or follows the template: `text!("number {id}", id = node.id())`. It
/// is a message that can be translated, or anything that implements `Display`. Without values, the macro can be used in
/// constants.
#[proc_macro]
pub fn text(input: TokenStream) -> TokenStream {
    text::generate(input)
}

/// Implements `Properties` and `Default` for a struct of settings.
#[proc_macro_derive(Properties, attributes(property, properties, default, effects))]
pub fn derive_properties(input: TokenStream) -> TokenStream {
    properties::derive(input)
}
