//! Checks that the top-level modules of a crate import each other in one direction only.
//!
//! The check reads the sources and follows every path that starts with `crate::` or `super::`,
//! including names that the crate root re-exports. It ignores comments, test code, and items that
//! the crate root defines itself. It cannot see method calls.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// For each top-level module, the modules that it imports and one file that contains the import.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

/// Asserts that the modules in the folder `source` respect `layers`, which are listed lowest first.
///
/// A module may import from lower layers, and from its own layer unless that closes a cycle.
///
/// # Panics
/// On an upward import, a cycle, a module without a layer, or a listed module that does not exist.
pub fn assert_layered(source: impl AsRef<Path>, layers: &[&[&str]]) {
    let mut files = BTreeMap::new();
    read_sources(source.as_ref(), "", &mut files);
    let violations = violations(&files, layers);
    assert!(violations.is_empty(), "the layers are violated:\n{}", violations.join("\n"));
}

/// Reads all Rust files except tests, keyed by their path below the source folder.
fn read_sources(folder: &Path, prefix: &str, files: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(folder).expect("the source folder is readable") {
        let path = entry.expect("the source folder is readable").path();
        let name = path.file_name().expect("a folder entry has a name").to_string_lossy();
        if matches!(&*name, "tests" | "tests.rs" | "bin") {
            continue;
        }
        if path.is_dir() {
            read_sources(&path, &format!("{prefix}{name}/"), files);
        } else if name.ends_with(".rs") {
            let text = fs::read_to_string(&path).expect("the source file is readable");
            files.insert(format!("{prefix}{name}"), text);
        }
    }
}

fn violations(files: &BTreeMap<String, String>, layers: &[&[&str]]) -> Vec<String> {
    let imports = imports(files);
    let layer = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    let mut found = Vec::new();
    for module in layers.concat().into_iter().filter(|module| !imports.contains_key(*module)) {
        found.push(format!("`{module}` has a layer but does not exist"));
    }
    for (module, imported) in &imports {
        let Some(own) = layer(module) else {
            found.push(format!("`{module}` has no layer"));
            continue;
        };
        for (other, file) in imported {
            if layer(other) > Some(own) {
                found.push(format!("{file} imports `{other}` from a higher layer"));
            } else if layer(other) == Some(own) && reaches(&imports, other, module) {
                found.push(format!("{file} imports `{other}`, which depends on `{module}`"));
            }
        }
    }
    found
}

fn reaches(imports: &Imports, from: &str, to: &str) -> bool {
    let mut seen = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        if seen.insert(module) {
            pending.extend(imports[module].keys().map(String::as_str));
        }
    }
    seen.contains(to)
}

fn imports(files: &BTreeMap<String, String>) -> Imports {
    let is_root = |file: &str| matches!(file, "lib.rs" | "main.rs");
    let modules = || files.iter().filter(|(file, _)| !is_root(file));
    // Maps each name in the crate root to the module that provides it.
    let mut owners: BTreeMap<&str, &str> =
        modules().map(|(file, _)| module_path(file)[0]).map(|name| (name, name)).collect();
    for (_, text) in files.iter().filter(|(file, _)| is_root(file)) {
        for statement in without_tests(&tokens(text)).split(|token| *token == ";") {
            let mut path = statement
                .iter()
                .skip_while(|token| **token != "use")
                .filter(|token| !matches!(**token, "use" | "crate" | "self" | "::"));
            if let Some(&module) = path.next().and_then(|first| owners.get(first)) {
                for name in path.filter(|token| token.starts_with(char::is_alphabetic)) {
                    owners.entry(name).or_insert(module);
                }
            }
        }
    }
    let mut imports = Imports::new();
    for (file, text) in modules() {
        let path = module_path(file);
        let imported = imports.entry(path[0].to_owned()).or_default();
        for name in root_names(&without_tests(&tokens(text)), path.len()) {
            if let Some(&owner) = owners.get(name).filter(|owner| **owner != path[0]) {
                imported.entry(owner.to_owned()).or_insert_with(|| file.clone());
            }
        }
    }
    imports
}

fn module_path(file: &str) -> Vec<&str> {
    file.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect()
}

/// Returns the names that a file, `depth` modules below the crate root, takes from the root.
fn root_names<'a>(tokens: &[&'a str], depth: usize) -> Vec<&'a str> {
    let mut names = Vec::new();
    // For each open brace, whether it starts an inline module.
    let mut braces = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let steps = match *token {
            "{" => {
                braces.push(at >= 2 && tokens[at - 2] == "mod");
                continue;
            }
            "}" => {
                braces.pop();
                continue;
            }
            "crate" => 1,
            "super" => depth + braces.iter().filter(|is_module| **is_module).count(),
            _ => continue,
        };
        let Some(rest) = tokens[at..].strip_prefix(&[*token, "::"].repeat(steps)[..]) else {
            continue;
        };
        if rest.first() != Some(&"{") {
            names.extend(rest.first());
            continue;
        }
        let mut level = 0;
        for pair in rest.windows(2) {
            level += i32::from(pair[0] == "{") - i32::from(pair[0] == "}");
            match (level, pair[0]) {
                (0, _) => break,
                (1, "{" | ",") => names.push(pair[1]),
                _ => {}
            }
        }
    }
    names
}

/// Removes the modules, functions, `impl` blocks and imports that have `#[cfg(test)]`.
fn without_tests<'a>(mut tokens: &[&'a str]) -> Vec<&'a str> {
    let mut kept = Vec::new();
    while let [first, rest @ ..] = tokens {
        let item = tokens.strip_prefix(&["#", "[", "cfg", "(", "test", ")", "]"]).filter(|item| {
            item.iter().take(6).any(|token| matches!(*token, "mod" | "fn" | "impl" | "use"))
        });
        if let Some(item) = item {
            let mut level = 0;
            let end = item.iter().position(|token| {
                level += i32::from(*token == "{") - i32::from(*token == "}");
                level == 0 && matches!(*token, "}" | ";")
            });
            tokens = end.map_or(&[], |end| &item[end + 1..]);
        } else {
            kept.push(*first);
            tokens = rest;
        }
    }
    kept
}

/// Splits Rust source into words, `::` and single characters. Drops comments and literals.
fn tokens(mut text: &str) -> Vec<&str> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let skipped = if first.is_whitespace() { Some(first.len_utf8()) } else { opaque_len(text) };
        let len = match skipped {
            Some(len) => len,
            None if is_word(first) => text.find(|c| !is_word(c)).unwrap_or(text.len()),
            None if text.starts_with("::") => 2,
            None => first.len_utf8(),
        };
        if skipped.is_none() {
            tokens.push(&text[..len]);
        }
        text = &text[len..];
    }
    tokens
}

/// Returns the length of the comment, string or character literal at the start of `text`.
fn opaque_len(text: &str) -> Option<usize> {
    let until = |from: usize, end: &str| {
        Some(text[from..].find(end).map_or(text.len(), |at| from + at + end.len()))
    };
    if let Some(raw) = text.strip_prefix('r').or_else(|| text.strip_prefix("br")) {
        let hashes = &raw[..raw.len() - raw.trim_start_matches('#').len()];
        let body = raw[hashes.len()..].strip_prefix('"')?;
        return until(text.len() - body.len(), &format!("\"{hashes}"));
    }
    match text.as_bytes() {
        [b'/', b'/', ..] => until(2, "\n"),
        [b'/', b'*', ..] => until(2, "*/"),
        [b'\'', b'\\', ..] => until(3, "'"),
        [b'\'', _, b'\'', ..] => Some(3),
        [b'"', rest @ ..] => {
            let mut escaped = false;
            let end = rest.iter().position(|&byte| {
                let is_end = byte == b'"' && !escaped;
                escaped = byte == b'\\' && !escaped;
                is_end
            });
            end.map(|end| end + 2)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a crate whose modules `low` and `side` are below `high`, with one file replaced.
    fn check(file: &str, text: &str) -> Vec<String> {
        let files = [
            ("lib.rs", "mod high; mod low; mod side; pub use high::{Top, Other};"),
            ("high.rs", "use crate::low::Item;"),
            ("low/mod.rs", ""),
            ("side.rs", "use crate::low;"),
            (file, text),
        ];
        let files = files.map(|(file, text)| (file.to_owned(), text.to_owned()));
        violations(&files.into_iter().collect(), &[&["low", "side"], &["high"]])
    }

    #[test]
    fn upward_import_is_found_in_every_form() {
        for text in [
            "use crate::high::Top;",
            "use crate::{low::{A, B}, high};",
            "use crate::Other;",
            "use super::super::high;",
            "mod inner { use super::super::super::high; }",
            "fn f<'a>(_: &'a str) { g('\"', \"\\\\\"); crate::high::f() }",
            "#[cfg(test)] mod tests { fn f() {} } use crate::high;",
        ] {
            let expected = ["low/part.rs imports `high` from a higher layer"];
            assert_eq!(check("low/part.rs", text), expected, "{text}");
        }
    }

    #[test]
    fn comments_literals_tests_and_inner_modules_are_ignored() {
        for text in [
            "/// See [`crate::high`].\n/* crate::high */",
            "const A: &str = \"\\\" crate::high\"; const B: &str = r#\"\" crate::high\"#;",
            "#[cfg(test)] mod tests { use crate::high; }",
            "use super::high; use crate::{low::{A, high}};",
        ] {
            assert_eq!(check("low/part.rs", text), [""; 0], "{text}");
        }
    }

    #[test]
    fn cycle_within_a_layer_is_found() {
        let expected = [
            "low/mod.rs imports `side`, which depends on `low`",
            "side.rs imports `low`, which depends on `side`",
        ];
        assert_eq!(check("low/mod.rs", "use super::side;"), expected);
    }

    #[test]
    fn module_without_a_layer_is_found() {
        assert_eq!(check("new.rs", ""), ["`new` has no layer"]);
    }
}
