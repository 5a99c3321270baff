//! Implementation of `#[derive(Properties)]`. See `base::settings` for its documentation and supporting types.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{
    Attribute, Data, DeriveInput, Error, Expr, ExprLit, Field, Ident, Lit, LitStr, Token, Type, parse::ParseStream,
    parse_macro_input, punctuated::Punctuated,
};

pub(crate) fn derive(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    expand(&input).unwrap_or_else(Error::into_compile_error).into()
}

fn expand(input: &DeriveInput) -> syn::Result<TokenStream> {
    let Data::Struct(data) = &input.data else {
        return Err(Error::new_spanned(input, "Properties can only be derived for structs"));
    };

    let mut defaults = Vec::new();
    let mut visits = Vec::new();
    for field in &data.fields {
        let name = &field.ident;
        let mut default = quote!(Default::default());
        for attribute in &field.attrs {
            if attribute.path().is_ident("default") {
                default = attribute.parse_args()?;
            } else if attribute.path().is_ident("properties") {
                visits.push(quote!(::base::settings::Properties::visit(&mut self.#name, each);));
            } else if attribute.path().is_ident("property") {
                visits.push(
                    attribute.parse_args_with(|arguments: ParseStream<'_>| expand_property(input, field, arguments))?,
                );
            }
        }
        defaults.push(quote!(#name: #default));
    }

    let name = &input.ident;
    Ok(quote! {
        impl Default for #name {
            fn default() -> Self {
                Self { #(#defaults),* }
            }
        }

        impl ::base::settings::Properties for #name {
            fn visit(&mut self, each: &mut dyn FnMut(::base::settings::Declaration, &mut dyn ::base::settings::Slot)) {
                #(#visits)*
            }
        }
    })
}

/// Parses a `#[property]` attribute and generates the code that passes its declaration and field to the visitor.
fn expand_property(input: &DeriveInput, field: &Field, arguments: ParseStream<'_>) -> syn::Result<TokenStream> {
    let name: LitStr = arguments.parse()?;
    arguments.parse::<Token![,]>()?;
    let label: LitStr = arguments.parse()?;

    let ident = &field.ident;
    let field_type = &field.ty;
    let mut description = first_paragraph(&field.attrs);
    let mut part = None;
    let mut kind = quote!(<#field_type as ::base::settings::Enumerable>::KIND);
    let mut slot = quote!(self.#ident);
    let mut applies = quote!(Live);
    let mut is_multiline = false;
    let mut managed_by = quote!(None);
    let mut sent_to = quote!(&[]);
    let mut is_number = false;
    while arguments.parse::<Option<Token![,]>>()?.is_some() && !arguments.is_empty() {
        let key: Ident = arguments.parse()?;
        let value = || arguments.parse::<Token![=]>().and_then(|_| arguments.parse::<Expr>());
        match key.to_string().as_str() {
            "range" => {
                kind = value().map(|range| quote!(::base::settings::Kind::number(#range)))?;
                is_number = true;
            }
            "text" => {
                kind = value().map(|check| quote!(::base::settings::Kind::Text(#check)))?;
                if !is_option(field_type) {
                    slot = quote!(::base::settings::AsText(&mut #slot));
                }
            }
            "list" => {
                kind = value().map(|check| quote!(::base::settings::Kind::List(#check)))?;
                slot = quote!(::base::settings::AsList(&mut #slot));
            }
            "part" => part = Some(value()?),
            "description" => description = string_value(&value()?),
            "restart" => applies = quote!(Restart),
            "lines" => is_multiline = true,
            "managed_by" => managed_by = value().map(|command| quote!(Some(#command)))?,
            "sent_to" => sent_to = value().map(|names| quote!(#names))?,
            _ => {
                return Err(Error::new_spanned(
                    key,
                    "expected range, text, list, part, description, restart, lines, managed_by or sent_to",
                ));
            }
        }
    }

    if !description.ends_with('.') {
        return Err(Error::new_spanned(
            name,
            "the doc comment is used as help text and must consist of full sentences",
        ));
    }
    // Numeric limits are rarely sensitive, but a new toggle or endpoint must not be assumed harmless.
    let inherited = declared_effects(&input.attrs)?.filter(|effects| is_number || !effects.is_empty());
    let Some(effects) = declared_effects(&field.attrs)?.or(inherited) else {
        return Err(Error::new_spanned(
            name,
            "add #[effects(none)] or #[effects(…)] to this field: see base::settings::Effect",
        ));
    };

    let part = part.iter();
    Ok(quote! {
        let declaration = ::base::settings::Declaration {
            name: #name,
            label: ::base::settings::StaticText(#label),
            doc: ::base::settings::StaticText(#description),
            kind: #kind,
            applies: ::base::settings::Applies::#applies,
            is_multiline: #is_multiline,
            effects: &[#(::base::settings::Effect::#effects),*],
            managed_by: #managed_by,
            sent_to: #sent_to,
        };
        each(declaration, &mut #slot #(.#part)*);
    })
}

/// Returns the variants listed in `#[effects]`, or `None` if the attribute is absent.
fn declared_effects(attributes: &[Attribute]) -> syn::Result<Option<Vec<Ident>>> {
    let Some(attribute) = attributes.iter().find(|attribute| attribute.path().is_ident("effects")) else {
        return Ok(None);
    };
    let names = attribute.parse_args_with(Punctuated::<Ident, Token![,]>::parse_separated_nonempty)?;
    Ok(Some(names.into_iter().filter(|name| name != "none").collect()))
}

/// Returns the first paragraph of a doc comment, joined into one line.
fn first_paragraph(attributes: &[Attribute]) -> String {
    let comments = attributes.iter().filter(|attribute| attribute.path().is_ident("doc"));
    let lines = comments.filter_map(|comment| Some(string_value(&comment.meta.require_name_value().ok()?.value)));
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}

fn string_value(literal: &Expr) -> String {
    match literal {
        Expr::Lit(ExprLit {
            lit: Lit::Str(text), ..
        }) => text.value().trim().to_owned(),
        _ => String::new(),
    }
}

fn is_option(field_type: &Type) -> bool {
    matches!(field_type, Type::Path(named) if named.path.segments[0].ident == "Option")
}
