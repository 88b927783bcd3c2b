//! Rules for how the code reads: machines are named, and parameters too.

use std::path::Path;

use syn::visit::{self, Visit};
use syn::{FnArg, ImplItemFn, ItemFn, Signature, TraitItemFn, Type, Visibility};

use crate::tidy::repository::{files, name, none, read, root};

/// Words that say of a machine or of code that it is a person.
const PERSONS: [&str; 7] = [
    "who",
    "whoever",
    "whom",
    "nobody",
    "somebody",
    "everybody",
    "anybody",
];

/// People. On a line that names one of them, the words above may speak of that person.
const PEOPLE: [&str; 9] = [
    "developer",
    "member",
    "members",
    "operator",
    "owner",
    "people",
    "person",
    "user",
    "users",
];

/// Whether a line has one of these words, also as a part of a name such as `is_owner`.
fn has_word(line: &str, words: &[&str]) -> bool {
    let parts = line.split(|it: char| !it.is_alphabetic());
    parts
        .into_iter()
        .any(|it| words.iter().any(|word| it.eq_ignore_ascii_case(word)))
}

#[test]
fn machines_and_code_are_named_and_not_called_somebody() {
    let mut broken = Vec::new();
    let all = files(&root(), ".rs")
        .into_iter()
        .chain(files(&root(), ".md"));
    for path in all.filter(|it| !it.ends_with(Path::new(file!()).file_name().expect("a file"))) {
        let text = read(&path);
        for (number, line) in text.lines().enumerate() {
            if has_word(line, &PERSONS) && !has_word(line, &PEOPLE) {
                broken.push(format!("{}:{}: {}", name(&path), number + 1, line.trim()));
            }
        }
    }
    none("words for people, said of machines or code", &broken);
}

/// Finds functions that others can call and that take a tuple.
#[derive(Default)]
struct Tuples(Vec<String>);

impl Tuples {
    fn look_at(&mut self, signature: &Signature) {
        let takes_one = signature.inputs.iter().any(|input| match input {
            FnArg::Typed(typed) => match &*typed.ty {
                Type::Tuple(tuple) => !tuple.elems.is_empty(),
                Type::Reference(to) => matches!(&*to.elem, Type::Tuple(it) if !it.elems.is_empty()),
                _ => false,
            },
            FnArg::Receiver(_) => false,
        });
        if takes_one {
            self.0.push(signature.ident.to_string());
        }
    }
}

impl<'ast> Visit<'ast> for Tuples {
    fn visit_item_fn(&mut self, item: &'ast ItemFn) {
        if !matches!(item.vis, Visibility::Inherited) {
            self.look_at(&item.sig);
        }
        visit::visit_item_fn(self, item);
    }

    fn visit_impl_item_fn(&mut self, item: &'ast ImplItemFn) {
        if !matches!(item.vis, Visibility::Inherited) {
            self.look_at(&item.sig);
        }
        visit::visit_impl_item_fn(self, item);
    }

    fn visit_trait_item_fn(&mut self, item: &'ast TraitItemFn) {
        self.look_at(&item.sig);
        visit::visit_trait_item_fn(self, item);
    }
}

#[test]
fn no_parameter_of_a_function_for_other_modules_is_a_tuple() {
    let mut broken = Vec::new();
    for path in files(&root(), ".rs") {
        let mut found = Tuples::default();
        found.visit_file(&syn::parse_file(&read(&path)).expect("Rust"));
        broken.extend(found.0.iter().map(|it| format!("{}: {it}", name(&path))));
    }
    none("give each part a name, or make a struct of them", &broken);
}
