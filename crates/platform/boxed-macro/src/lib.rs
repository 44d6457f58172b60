//! The attribute `boxed::future`. The crate `boxed` explains and tests it.
//!
//! `async-trait` does this only for traits. `async-recursion` drops unused arguments and fields, such as guards,
//! before the body runs.

#![forbid(unsafe_code)]

use proc_macro::TokenStream;
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{Error, FnArg, ItemFn, Lifetime, Pat, ReceiverKind, ReturnType, parse_quote};

/// Makes an `async fn` without type parameters return a `boxed::BoxFuture`. Its behaviour does not change.
#[proc_macro_attribute]
pub fn future(_: TokenStream, item: TokenStream) -> TokenStream {
    let function = syn::parse(item).and_then(expand);
    function
        .map_or_else(Error::into_compile_error, ToTokens::into_token_stream)
        .into()
}

fn expand(mut function: ItemFn) -> syn::Result<ItemFn> {
    let signature = &mut function.sig;
    if signature.asyncness.take().is_none() || !signature.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &signature.ident,
            "expected an `async fn` without generic parameters",
        ));
    }
    let mut elided = Elided::default();
    // An `async move` block captures only what it uses, so it must use each argument as a whole.
    let mut captures = Vec::new();
    for argument in &mut signature.inputs {
        elided.visit_fn_arg_mut(argument);
        captures.push(match argument {
            FnArg::Receiver(syn::Receiver { self_token, .. }) => quote!(let _ = &#self_token;),
            FnArg::Typed(typed) => {
                let Pat::Ident(pattern) = &mut *typed.pat else {
                    return Err(Error::new_spanned(typed, "give this argument a name"));
                };
                let (mutability, name) = (pattern.mutability.take(), &pattern.ident);
                quote!(let #mutability #name = #name;)
            }
        });
    }
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    let (lifetimes, body) = (elided.0, &function.block.stmts);
    signature.generics = parse_quote!(<'future #(, #lifetimes: 'future)*>);
    signature.generics.where_clause = signature
        .receiver()
        .map(|_| parse_quote!(where Self: 'future));
    signature.output = parse_quote!(-> ::boxed::BoxFuture<'future, #output>);
    // The first `return` gives the block its type, so that the body's results are coerced to it.
    captures.push(quote!(if let Some(never) = None::<#output> { return never; }));
    function.block.stmts = parse_quote!(Box::pin(async move { #(#captures)* #(#body)* }));
    function.attrs.push(parse_quote!(#[inline(never)]));
    Ok(function)
}

/// Gives names to the elided lifetimes of the arguments.
#[derive(Default)]
struct Elided(Vec<Lifetime>);

impl VisitMut for Elided {
    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| parse_quote!('_));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = Lifetime::new(&format!("'life{}", self.0.len()), lifetime.span());
            self.0.push(lifetime.clone());
        }
    }

    // The lifetime in `Fn(&str)` belongs to the closure.
    fn visit_parenthesized_generic_arguments_mut(
        &mut self,
        _: &mut syn::ParenthesizedGenericArguments,
    ) {
    }
}
