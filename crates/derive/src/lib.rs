//! Derives the persisted encoding of the types in `certus-ca`, whose module `format` describes the bytes.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::{Data, DataEnum, DeriveInput, Error, Fields, Ident, LitInt, Result, parse_macro_input};

/// Implements `Persist`. Fields are encoded in the order of their declaration, and the tag of a variant is its
/// discriminant. So stored data depend on both: never reorder fields, and never reuse a discriminant.
///
/// `#[record(kind = 0x12)]` also implements `Document`, for a whole row or log entry. A struct then lists its fields:
///
/// - `events(…)`: the times of past events, which move if the cluster's time is set back.
/// - `fixed(…)`: all other times, such as deadlines. A time in neither list does not compile.
/// - `appended(…)`: the optional fields that later versions have added, oldest first.
#[proc_macro_derive(Persist, attributes(record))]
pub fn derive_persist(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    expand(&parse_macro_input!(input as DeriveInput)).unwrap_or_else(Error::into_compile_error).into()
}

fn expand(input: &DeriveInput) -> Result<TokenStream> {
    let name = &input.ident;
    let record = Record::parse(input)?;
    let (write, read) = match &input.data {
        Data::Struct(data) => {
            record.check_times(&data.fields)?;
            let Codec { pattern, write, read } = Codec::of(&data.fields, &record.appended);
            (quote!(let Self #pattern = self; #write), quote!(Ok(Self #read)))
        }
        Data::Enum(data) => expand_enum(name, data)?,
        Data::Union(_) => return Err(Error::new_spanned(name, "a union cannot be persisted")),
    };
    let document = record.document(name);
    Ok(quote! {
        impl crate::format::Persist for #name {
            fn write(&self, out: &mut crate::format::Writer) { #write }
            fn read(from: &mut crate::format::Reader<'_>) -> Result<Self, crate::format::Malformed> { #read }
        }
        #document
    })
}

/// Returns the bodies of `write` and `read`.
fn expand_enum(name: &Ident, data: &DataEnum) -> Result<(TokenStream, TokenStream)> {
    let (mut writes, mut reads) = (Vec::new(), Vec::new());
    for variant in &data.variants {
        let Some((_, tag)) = &variant.discriminant else {
            return Err(Error::new_spanned(&variant.ident, "give the variant an unused tag, as in `= 7`"));
        };
        let ident = &variant.ident;
        let Codec { pattern, write, read } = Codec::of(&variant.fields, &[]);
        writes.push(quote!(Self::#ident #pattern => { out.byte(#tag); #write }));
        reads.push(quote!(#tag => Ok(Self::#ident #read),));
    }
    let what = name.to_string().to_lowercase();
    let unknown = quote!(actual => Err(crate::format::Malformed::UnknownTag { what: #what, actual }));
    Ok((quote!(match self { #(#writes)* }), quote!(match from.byte(#what)? { #(#reads)* #unknown })))
}

/// The code for the fields of a struct or a variant.
struct Codec {
    /// Binds the fields.
    pattern: TokenStream,
    /// Writes the bound fields.
    write: TokenStream,
    /// Initialises the fields from the reader.
    read: TokenStream,
}

impl Codec {
    fn of(fields: &Fields, appended: &[Ident]) -> Codec {
        let is_first_version =
            |member: &syn::Member| appended.iter().all(|name| *member != name.clone().into());
        let members = Vec::from_iter(fields.members().filter(is_first_version));
        let values = Vec::from_iter((0..members.len()).map(|place| format_ident!("field_{place}")));
        Codec {
            pattern: quote!({ #(#members: #values,)* .. }),
            write: quote!(#(crate::format::Persist::write(#values, out);)*),
            read: quote!({ #(#members: crate::format::Persist::read(from)?,)* #(#appended: None,)* }),
        }
    }
}

/// The attribute `record`.
#[derive(Default)]
struct Record {
    kind: Option<LitInt>,
    events: Vec<Ident>,
    fixed: Vec<Ident>,
    appended: Vec<Ident>,
}

impl Record {
    fn parse(input: &DeriveInput) -> Result<Record> {
        let mut record = Record::default();
        for attribute in input.attrs.iter().filter(|attribute| attribute.path().is_ident("record")) {
            attribute.parse_nested_meta(|part| {
                let list = match part.path.require_ident()?.to_string().as_str() {
                    "kind" => return part.value()?.parse().map(|kind| record.kind = Some(kind)),
                    "events" => &mut record.events,
                    "fixed" => &mut record.fixed,
                    "appended" => &mut record.appended,
                    _ => return Err(part.error("expected `kind`, `events`, `fixed` or `appended`")),
                };
                part.parse_nested_meta(|field| field.path.require_ident().map(|name| list.push(name.clone())))
            })?;
            record.kind.as_ref().ok_or_else(|| Error::new_spanned(attribute, "a record needs a `kind`"))?;
        }
        Ok(record)
    }

    /// Refuses a record with a time that is in neither list.
    fn check_times(&self, fields: &Fields) -> Result<()> {
        let is_time = |field: &&syn::Field| field.ty.to_token_stream().to_string().contains("UnixTime");
        let is_listed = |name: &&Ident| self.events.contains(name) || self.fixed.contains(name);
        match fields.iter().filter(is_time).flat_map(|field| &field.ident).find(|name| !is_listed(name)) {
            Some(name) if self.kind.is_some() => {
                Err(Error::new_spanned(name, "list this time in `events(…)` or `fixed(…)` of the record"))
            }
            _ => Ok(()),
        }
    }

    fn document(&self, name: &Ident) -> Option<TokenStream> {
        let Record { kind, events, appended, .. } = self;
        let kind = kind.as_ref()?;
        let set_back = (!events.is_empty()).then(|| {
            quote! {
                const HAS_EVENTS: bool = true;
                fn set_back(&mut self, to: certus_pki::UnixTime) {
                    #(crate::format::Times::set_back(&mut self.#events, to);)*
                }
            }
        });
        let versions = Vec::from_iter((2_u8..).take(appended.len()));
        let growth = versions.last().map(|newest| {
            quote! {
                const VERSION: u8 = #newest;
                fn version(&self) -> u8 {
                    1 #(.max(#versions * u8::from(self.#appended.is_some())))*
                }
                fn write_appended(&self, out: &mut crate::format::Writer) {
                    #(out.appended(&self.#appended, #versions, self.version());)*
                }
                fn read_appended(
                    &mut self,
                    version: u8,
                    from: &mut crate::format::Reader<'_>,
                ) -> Result<(), crate::format::Malformed> {
                    #(self.#appended = from.appended(#versions, version)?;)*
                    Ok(())
                }
            }
        });
        Some(quote!(impl crate::format::Document for #name { const KIND: u8 = #kind; #set_back #growth }))
    }
}
