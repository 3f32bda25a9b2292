//! The declarations, imports and paths of one Rust file, without its tests.
//!
//! This is syntax only: macros are not expanded, and a method call is not a path.

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Ident, Item, UseTree, Visibility};

/// A name that a `use` brings into scope.
#[derive(Clone, Debug)]
pub struct Import {
    /// The name in scope, or `*` for a glob.
    pub name: String,
    /// The path as written.
    pub path: Vec<String>,
    /// The enclosing inline modules.
    pub inside: Vec<String>,
    /// Whether this is a re-export.
    pub is_public: bool,
}

/// A path of at least two segments in the code.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mention {
    pub path: Vec<String>,
    /// The enclosing inline modules.
    pub inside: Vec<String>,
}

/// The summary of one file.
#[derive(Debug, Default)]
pub struct Source {
    /// Child modules in other files.
    pub children: BTreeSet<String>,
    /// Child modules in other files that are compiled only for tests.
    pub test_children: Vec<String>,
    /// Child modules in this file.
    pub inline: BTreeSet<String>,
    /// Types, functions, constants and macros.
    pub definitions: BTreeSet<String>,
    /// `macro_rules!` macros, which are referred to by their bare name.
    pub macros: BTreeSet<String>,
    pub imports: Vec<Import>,
    pub mentions: BTreeSet<Mention>,
    /// Every identifier outside `use` items.
    pub identifiers: BTreeSet<String>,
    /// The inline modules around the visitor's position.
    inside: Vec<String>,
}

impl Source {
    pub fn parse(text: &str) -> Self {
        let mut source = Self::default();
        source.visit_file(&syn::parse_file(text).unwrap());
        source
    }

    fn add_imports(&mut self, tree: &UseTree, mut path: Vec<String>, is_public: bool) {
        let (last, alias) = match tree {
            UseTree::Path(prefix) => {
                path.push(prefix.ident.to_string());
                return self.add_imports(&prefix.tree, path, is_public);
            }
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.add_imports(tree, path.clone(), is_public));
            }
            UseTree::Name(name) => (Some(&name.ident), None),
            UseTree::Rename(rename) => (Some(&rename.ident), Some(rename.rename.to_string())),
            UseTree::Glob(_) => (None, Some("*".to_owned())),
        };
        path.extend(last.filter(|ident| *ident != "self").map(Ident::to_string));
        let name = alias.or_else(|| path.last().cloned()).unwrap_or_default();
        self.imports.push(Import { name, path, inside: self.inside.clone(), is_public });
    }

    fn add_mention(&mut self, path: Vec<String>) {
        if path.len() > 1 {
            self.mentions.insert(Mention { path, inside: self.inside.clone() });
        }
    }

    /// Collects the paths in a macro's arguments, which `syn` leaves unparsed.
    fn scan_tokens(&mut self, tokens: TokenStream) {
        let (mut path, mut colons) = (Vec::new(), 0);
        for token in tokens {
            if matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ':') {
                colons += 1;
                continue;
            }
            if std::mem::take(&mut colons) != 2 || !matches!(token, TokenTree::Ident(_)) {
                self.add_mention(std::mem::take(&mut path));
            }
            match token {
                TokenTree::Ident(ident) => {
                    self.visit_ident(&ident);
                    path.push(ident.to_string());
                }
                TokenTree::Group(group) => self.scan_tokens(group.stream()),
                _ => {}
            }
        }
        self.add_mention(path);
    }
}

fn is_test_only(attributes: &[Attribute]) -> bool {
    let mut conditions = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
    conditions.any(|attribute| attribute.parse_args::<Ident>().is_ok_and(|condition| condition == "test"))
}

/// An item's attributes, and the name it defines.
fn describe(item: &Item) -> (&[Attribute], Option<&Ident>) {
    match item {
        Item::Const(item) => (&item.attrs, Some(&item.ident)),
        Item::Enum(item) => (&item.attrs, Some(&item.ident)),
        Item::Fn(item) => (&item.attrs, Some(&item.sig.ident)),
        Item::Macro(item) => (&item.attrs, item.ident.as_ref()),
        Item::Static(item) => (&item.attrs, Some(&item.ident)),
        Item::Struct(item) => (&item.attrs, Some(&item.ident)),
        Item::Trait(item) => (&item.attrs, Some(&item.ident)),
        Item::Type(item) => (&item.attrs, Some(&item.ident)),
        Item::Impl(item) => (&item.attrs, None),
        Item::Mod(item) => (&item.attrs, None),
        Item::Use(item) => (&item.attrs, None),
        _ => (&[], None),
    }
}

impl Visit<'_> for Source {
    fn visit_item(&mut self, item: &Item) {
        let (attributes, name) = describe(item);
        if is_test_only(attributes) {
            if let Item::Mod(module) = item
                && module.content.is_none()
            {
                self.test_children.push(module.ident.to_string());
            }
            return;
        }
        self.definitions.extend(name.map(Ident::to_string));
        match item {
            Item::Use(import) => {
                self.add_imports(&import.tree, Vec::new(), !matches!(import.vis, Visibility::Inherited));
            }
            Item::Mod(module) if module.content.is_none() => {
                self.children.insert(module.ident.to_string());
            }
            Item::Mod(module) => {
                self.inline.insert(module.ident.to_string());
                self.inside.push(module.ident.to_string());
                visit::visit_item_mod(self, module);
                self.inside.pop();
            }
            Item::Macro(definition) => {
                self.macros.extend(name.map(Ident::to_string));
                self.visit_macro(&definition.mac);
            }
            _ => visit::visit_item(self, item),
        }
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        if !is_test_only(&method.attrs) {
            visit::visit_impl_item_fn(self, method);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        if path.leading_colon.is_none() {
            self.add_mention(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        }
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, invocation: &syn::Macro) {
        self.visit_path(&invocation.path);
        self.scan_tokens(invocation.tokens.clone());
    }

    fn visit_ident(&mut self, ident: &Ident) {
        self.identifiers.insert(ident.to_string());
    }
}

#[test]
fn imports_are_flattened_and_tests_are_skipped() {
    let source = Source::parse(
        r#"
        use crate::{a::{self, B as C}, d::*};
        pub(crate) use super::E;
        mod child;
        // crate::no
        fn f() { child::g(vec![crate::h::I], "crate::no"); }
        pub mod code { use super::J; }
        #[cfg(test)] use crate::no;
        #[cfg(test)] mod tests;
        #[cfg(test)] mod more { use crate::no; }
        "#,
    );
    let imports: Vec<_> = source.imports.iter().map(|i| (&*i.name, i.path.join("::"), i.is_public)).collect();
    let expected = [
        ("a", "crate::a", false),
        ("C", "crate::a::B", false),
        ("*", "crate::d", false),
        ("E", "super::E", true),
        ("J", "super::J", false),
    ];
    assert_eq!(imports, expected.map(|(name, path, is_public)| (name, path.to_owned(), is_public)));
    assert_eq!(source.imports[4].inside, ["code"]);
    assert_eq!(source.test_children, ["tests"]);
    let mentions: Vec<_> = source.mentions.iter().map(|mention| mention.path.join("::")).collect();
    assert_eq!(mentions, ["child::g", "crate::h::I"]);
    assert!(source.children.contains("child") && source.definitions.contains("f"));
}
