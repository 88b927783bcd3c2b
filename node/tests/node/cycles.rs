//! The top-level modules of a crate do not refer to each other in a cycle, so each can be read without its users.
//!
//! A reference is a path that begins at the crate's root, with `crate::` or with enough `super::`. A name that `lib.rs`
//! or the `mod.rs` of a subject's folder imports counts as the module that it comes from. Comments, strings and
//! `#[cfg(test)]` code do not count. Macros are not expanded, and `*` imports from the root are not followed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::Path;

/// The source folders of the crates that are checked, from the top of the repository. Each has the folders that only
/// group modules by subject: the modules in them count as top-level ones.
const CRATES: &[(&str, &str)] = &[
    ("gateway/src", ""),
    ("node/src", ""),
    ("node/cli/src", ""),
    ("node/environment/src", ""),
    ("raft/src", "host"),
    (
        "raft/service/src",
        "billing encryption events node regions routing sessions tenancy",
    ),
];

/// For each top-level module: the modules that it refers to, each with one file that does so.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// The length of the comment, string or character at the start of a text, if there is one.
fn comment_or_literal(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    if text.starts_with("//") {
        return Some(text.find('\n').unwrap_or(text.len()));
    }
    if text.starts_with("/*") {
        let mut at = 2;
        while at < bytes.len() && !bytes[at..].starts_with(b"*/") {
            let is_nested = bytes[at..].starts_with(b"/*");
            at += if is_nested {
                comment_or_literal(&text[at..])?
            } else {
                1
            };
        }
        return Some(at + 2);
    }
    if let Some(raw) = ["r", "br", "cr"]
        .iter()
        .find_map(|it| text.strip_prefix(it))
    {
        let quoted = raw.trim_start_matches('#');
        let content = quoted.strip_prefix('"')?;
        let end = format!("\"{}", &raw[..raw.len() - quoted.len()]);
        return Some(text.len() - content.len() + content.find(&end)? + end.len());
    }
    // A lifetime also begins with `'`.
    let is_character =
        text.starts_with("'\\") || text.starts_with('\'') && text.chars().nth(2) == Some('\'');
    if !is_character && !text.starts_with('"') {
        return None;
    }
    let mut at = 1;
    while *bytes.get(at)? != bytes[0] {
        at += if bytes[at] == b'\\' { 2 } else { 1 };
    }
    Some(at + 1)
}

/// Splits code into words, `::` and single signs. Drops comments, strings and characters.
fn tokens(mut text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    while let Some(first) = text.chars().next() {
        if let Some(length) = comment_or_literal(text) {
            text = &text[length..];
            continue;
        }
        let length = if is_word(first) {
            text.find(|it| !is_word(it)).unwrap_or(text.len())
        } else if text.starts_with("::") {
            2
        } else {
            first.len_utf8()
        };
        let (token, rest) = text.split_at(length);
        if !first.is_whitespace() {
            found.push(token);
        }
        text = rest;
    }
    found
}

/// The number of tokens up to and with the bracket that closes the first one. It is 1 if the first token opens none.
fn group_length(code: &[&str]) -> usize {
    let mut depth = 0;
    let last = code.iter().position(|token| {
        match *token {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        depth <= 0
    });
    last.map_or(code.len(), |last| last + 1)
}

/// The number of tokens of the item, statement or field at the start of the code.
fn item_length(code: &[&str]) -> usize {
    // A comma ends a field, but not a list of generic parameters.
    let mut may_be_field = true;
    let mut at = 0;
    while let Some(&token) = code.get(at) {
        if matches!(token, ")" | "]" | "}") {
            break;
        }
        at += group_length(&code[at..]);
        match token {
            "{" | ";" => break,
            "," if may_be_field => break,
            "const" | "enum" | "fn" | "impl" | "let" | "static" | "struct" | "trait" | "type" => {
                may_be_field = false;
            }
            _ => {}
        }
    }
    at
}

/// The code without what is compiled only for tests.
fn without_tests<'a>(mut code: &[&'a str]) -> Vec<&'a str> {
    let mut kept = Vec::new();
    while let [first, rest @ ..] = code {
        if let ["#", "[", "cfg", "(", "test", ")", ..]
        | ["#", "[", "cfg", "(", "all", "(", "test", ..] = code
        {
            code = &code[item_length(code)..];
        } else {
            kept.push(*first);
            code = rest;
        }
    }
    kept
}

/// The top-level module of each path: `a` of `a::B`, and `a` and `b` of `{a, b::{C, D}}`. If `b` is one of `folders`,
/// `b::c` of `b::c::D`.
fn first_names(paths: &[&str], folders: &[&str]) -> Vec<String> {
    match paths {
        [folder, "::", inner @ ..] if folders.contains(folder) => {
            let names = first_names(inner, &[]).into_iter();
            names.map(|name| format!("{folder}::{name}")).collect()
        }
        ["{", ..] => {
            let (mut names, mut at) = (Vec::new(), 1);
            while at < group_length(paths) - 1 {
                if matches!(paths[at - 1], "{" | ",") {
                    names.extend(first_names(&paths[at..], folders));
                }
                at += group_length(&paths[at..]);
            }
            names
        }
        [name, ..] => vec![(*name).to_owned()],
        [] => Vec::new(),
    }
}

/// What one file says about the modules of its crate.
#[derive(Default)]
struct Outline<'a> {
    /// See [`CRATES`].
    folders: &'a [&'a str],
    /// The modules that it declares with `mod name;`, each as its path from the crate's root.
    children: Vec<Vec<String>>,
    /// Pairs of a top-level module, and a name in the crate's root that it refers to.
    references: Vec<(String, String)>,
}

impl Outline<'_> {
    /// Reads the code of the module with this path.
    fn read(&mut self, mut code: &[&str], module: &[String]) {
        while !code.is_empty() {
            let child = |name: &str| [module, &[name.to_owned()]].concat();
            let mut length = 1;
            match code {
                ["mod", name, ";", ..] => self.children.push(child(name)),
                ["mod", name, "{", ..] => {
                    length = 2 + group_length(&code[2..]);
                    self.read(&code[2..length], &child(name));
                }
                ["crate", "::", paths @ ..] => self.refer(module, paths),
                ["super", "::", ..] => {
                    let steps = code.chunks(2).take_while(|it| *it == ["super", "::"]);
                    length = 2 * steps.count();
                    // The same path from the crate's root.
                    let above = module.iter().take(module.len().saturating_sub(length / 2));
                    let mut path: Vec<&str> = above.flat_map(|it| [it, "::"]).collect();
                    path.extend(&code[length..]);
                    self.refer(module, &path);
                }
                _ => {}
            }
            code = &code[length..];
        }
    }

    fn refer(&mut self, module: &[String], paths: &[&str]) {
        let own: Vec<&str> = module.iter().flat_map(|it| [it, "::"]).collect();
        for top in first_names(&own, self.folders) {
            let names = first_names(paths, self.folders).into_iter();
            self.references
                .extend(names.map(|name| (top.clone(), name)));
        }
    }
}

/// The names that the crate's root imports, each with its top-level module.
fn imports(root: &[&str], folders: &[&str]) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for statement in root.split_inclusive(|it| *it == ";") {
        let Some(at) = statement.iter().position(|it| *it == "use") else {
            continue;
        };
        let ([_, "crate" | "self", "::", path @ ..] | [_, path @ ..]) = &statement[at..] else {
            continue;
        };
        for pair in path.windows(2) {
            if pair[0].starts_with(is_word) && matches!(pair[1], "," | "}" | ";") {
                found.insert(pair[0].to_owned(), first_names(path, folders).remove(0));
            }
        }
    }
    found
}

/// Follows the `mod` declarations from `lib.rs` on. `read` gives the text of a file in the source folder.
fn graph(folders: &str, read: impl Fn(&str) -> Option<String>) -> Graph {
    let root = read("lib.rs").expect("the crate has a lib.rs");
    let root = without_tests(&tokens(&root));
    let folders: &[&str] = &folders.split_whitespace().collect::<Vec<_>>();
    let mut origins = imports(&root, folders);
    for folder in folders {
        let text = read(&format!("{folder}/mod.rs")).expect("a folder has a mod.rs");
        for (name, module) in imports(&without_tests(&tokens(&text)), &[]) {
            origins.insert(format!("{folder}::{name}"), format!("{folder}::{module}"));
        }
    }
    let mut graph = Graph::new();
    let mut files = VecDeque::from([("lib.rs".to_owned(), Vec::new())]);
    while let Some((file, module)) = files.pop_front() {
        let text = read(&file).expect("a declared module has a file");
        let mut outline = Outline {
            folders,
            ..Outline::default()
        };
        outline.read(&without_tests(&tokens(&text)), &module);
        for (from, name) in outline.references {
            let to = origins.get(&name).unwrap_or(&name);
            if from != *to {
                let used = graph.entry(from).or_default();
                used.entry(to.clone()).or_insert_with(|| file.clone());
            }
        }
        for child in outline.children {
            let path = child.join("/");
            let file = Some(format!("{path}.rs")).filter(|it| read(it).is_some());
            files.push_back((file.unwrap_or_else(|| format!("{path}/mod.rs")), child));
        }
    }
    graph
}

/// The modules on a shortest way from one module to another, with both ends.
fn shortest_way<'a>(graph: &'a Graph, from: &'a str, to: &str) -> Option<Vec<&'a str>> {
    let mut seen = BTreeSet::from([from]);
    let mut ways = VecDeque::from([vec![from]]);
    while let Some(way) = ways.pop_front() {
        let last = way[way.len() - 1];
        if last == to {
            return Some(way);
        }
        for next in graph.get(last).into_iter().flat_map(BTreeMap::keys) {
            if seen.insert(next) {
                ways.push_back([&way[..], &[next]].concat());
            }
        }
    }
    None
}

/// A shortest cycle through each reference that is part of one, as in `a -> b -> a (a.rs, b/mod.rs)`.
fn cycles(graph: &Graph) -> Vec<String> {
    let mut found = BTreeSet::new();
    for (from, used) in graph {
        for mut cycle in used.keys().filter_map(|to| shortest_way(graph, to, from)) {
            // Each cycle begins with its first name in the alphabet, so that it is listed once.
            let first = (0..cycle.len()).min_by_key(|at| cycle[*at]).unwrap_or(0);
            cycle.rotate_left(first);
            cycle.push(cycle[0]);
            let steps = cycle.windows(2);
            let files: Vec<&str> = steps.map(|it| graph[it[0]][it[1]].as_str()).collect();
            found.insert(format!("{} ({})", cycle.join(" -> "), files.join(", ")));
        }
    }
    found.into_iter().collect()
}

#[test]
fn the_modules_of_a_crate_form_no_cycle() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut broken = Vec::new();
    for (folder, folders) in CRATES {
        let graph = graph(folders, |file| {
            fs::read_to_string(repository.join(folder).join(file)).ok()
        });
        assert!(!graph.is_empty(), "no references were found in {folder}");
        broken.extend(cycles(&graph).iter().map(|it| format!("{folder}: {it}")));
    }
    assert!(
        broken.is_empty(),
        "modules that refer to each other; move what they share into a module below them:\n  {}",
        broken.join("\n  ")
    );
}

/// The cycles of a crate in which `a` uses `b`, `b` uses `c`, and `c` has this code.
fn cycles_with(code: &str) -> Vec<String> {
    let files = BTreeMap::from([
        ("lib.rs", "mod a; mod b; mod c; pub use a::{A, B as Other};"),
        ("a.rs", "use crate::b::B;"),
        ("b/mod.rs", "mod inner;"),
        ("b/inner.rs", "use super::super::c;"),
        ("c.rs", code),
    ]);
    cycles(&graph("", |file| {
        files.get(file).map(|it| (*it).to_owned())
    }))
}

#[test]
fn a_cycle_is_found_and_named_however_its_paths_are_written() {
    for code in [
        "use crate::a;",
        "use crate::{c::{X, Y}, a::A};",
        "use super::a::A;",
        "use crate::Other;",
        "fn f<'x>(_: &'x str) { g('\"', \"//\", crate::a::f()) }",
        "mod inner { use super::super::a; }",
        "#[cfg(test)] mod tests; use crate::a;",
        "#[cfg(test)] mod tests { const C: char = '{'; } use crate::a;",
        "struct S { #[cfg(test)] x: Vec<u8>, y: crate::a::A }",
        "#[cfg(not(test))] use crate::a;",
    ] {
        let cycle = "a -> b -> c -> a (a.rs, b/inner.rs, c.rs)";
        assert_eq!(cycles_with(code), [cycle], "{code}");
    }
}

#[test]
fn comments_strings_tests_and_inner_modules_make_no_cycle() {
    for code in [
        "/// See [`crate::a`].\nfn f() {}",
        "/* /* inner */ crate::a */",
        r##"const S: [&str; 2] = ["\" crate::a", r#"" crate::a"#];"##,
        "#[cfg(test)] mod tests { use crate::a; }",
        "#[cfg(test)] #[inline] fn f<X, Y>() { crate::a::f() }",
        "mod inner { use super::a; }",
        "use crate::{c::{X, a}};",
    ] {
        assert_eq!(cycles_with(code), [""; 0], "{code}");
    }
}

#[test]
fn the_modules_in_a_folder_of_one_subject_count_by_themselves() {
    let with = |code| {
        let files = BTreeMap::from([
            ("lib.rs", "mod a; mod f;"),
            ("a.rs", "use crate::f::b::B;"),
            ("f/mod.rs", "mod b; mod c; pub use b::B;"),
            ("f/b.rs", "use super::c::C;"),
            ("f/c.rs", code),
        ]);
        cycles(&graph("f", |file| {
            files.get(file).map(|it| (*it).to_owned())
        }))
    };
    assert_eq!(with(""), [""; 0]);
    assert_eq!(
        with("use crate::f::{b, d};"),
        ["f::b -> f::c -> f::b (f/b.rs, f/c.rs)"]
    );
    assert_eq!(with("use crate::a;").len(), 1);
    assert_eq!(with("use super::B;"), with("use super::b::B;"));
}
