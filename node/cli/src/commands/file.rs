//! Reads text files of the user, as editors save them: UTF-8 or UTF-16, with or without a byte order mark.

use std::path::Path;

use environment::exit::{Exit, OrProblem as _, Problem};
use serde_json::Value;

/// The text of a file without its byte order mark.
pub(super) fn read_text(file: &Path) -> Result<String, Problem> {
    let problem = || format!("cannot read {}", file.display());
    let bytes = std::fs::read(file).or_problem(Exit::Usage, problem)?;
    decoded(bytes)
        .or_problem(Exit::Usage, problem)
        .map_err(|problem| problem.hint("save the file as UTF-8"))
}

/// Reads a JSON file. An error names the file, line and column.
pub(super) fn read_json(file: &Path) -> Result<Value, Problem> {
    serde_json::from_str(&read_text(file)?)
        .or_problem(Exit::Usage, || format!("{} is not JSON", file.display()))
}

/// The text in these bytes, or why they have none.
pub(super) fn decoded(bytes: Vec<u8>) -> Result<String, String> {
    let text = match bytes.as_slice() {
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, ..] | [_, 0, 0, 0, ..] => Err("it is UTF-32".to_owned()),
        [0xFF, 0xFE, text @ ..] => of_utf16(text, u16::from_le_bytes),
        [0xFE, 0xFF, text @ ..] => of_utf16(text, u16::from_be_bytes),
        // Each of these files begins with ASCII.
        text @ [_, 0, ..] => of_utf16(text, u16::from_le_bytes),
        text @ [0, ..] => of_utf16(text, u16::from_be_bytes),
        _ => of_utf8(bytes),
    }?;
    // A file without a line feed may end its lines with carriage returns.
    Ok(if text.contains('\n') {
        text
    } else {
        text.replace('\r', "\n")
    })
}

fn of_utf8(bytes: Vec<u8>) -> Result<String, String> {
    let mut text = String::from_utf8(bytes).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        let before = error.as_bytes().get(..valid).unwrap_or_default();
        let lines = before.split(|byte| *byte == b'\n');
        let column = lines.clone().next_back().map_or(0, <[u8]>::len);
        format!(
            "it is not UTF-8 at line {} column {}",
            lines.count(),
            column.saturating_add(1)
        )
    })?;
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    Ok(text)
}

fn of_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (units, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err("it is UTF-16, but ends within a character".to_owned());
    }
    char::decode_utf16(units.iter().map(|bytes| unit(*bytes)))
        .collect::<Result<String, _>>()
        .map_err(|error| format!("it is not UTF-16: {error}"))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use serde_json::json;

    use super::*;
    use environment::exit::chain;

    /// An exported ledger without records.
    const EXPORT: &str = r#"{"head":{"hash":"0000000000000000000000000000000000000000000000000000000000000000","publicKey":"fd1724385aa0c75b64fb78cd602fa1d991fdebf76b13c58ed702eac835e9f618","records":0,"signature":"22e0ed7e8fedbe8dd73c24d426b027c5e5748a19ad40a2aac0f2be45deb7e07ded613a5b6efc6700954286faad1a3f473f7efac70cdcb004a189f29599463f01","tenant":"acme"}}"#;

    fn saved(bytes: &[u8]) -> (tempfile::TempDir, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("saved.json");
        std::fs::write(&file, bytes).unwrap();
        (folder, file)
    }

    /// The text in each form in which editors save it.
    fn forms(text: &str) -> [Vec<u8>; 7] {
        let marked = format!("\u{feff}{text}");
        let units = || marked.encode_utf16();
        [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            units().flat_map(u16::to_le_bytes).collect(),
            units().flat_map(u16::to_be_bytes).collect(),
            units().skip(1).flat_map(u16::to_le_bytes).collect(),
            units().skip(1).flat_map(u16::to_be_bytes).collect(),
            text.replace("\r\n", "\n").replace('\n', "\r").into_bytes(),
        ]
    }

    #[test]
    fn json_is_read_in_each_form_in_which_editors_save_it() {
        for bytes in forms("{\r\n  \"title\": \"Müller 😀\"\r\n}\r\n") {
            let (_folder, file) = saved(&bytes);
            assert_eq!(read_json(&file).unwrap(), json!({"title": "Müller 😀"}));
        }
    }

    #[test]
    fn an_export_that_an_editor_saved_is_whole() {
        for bytes in forms(&format!("{EXPORT}\r\n\r\n")) {
            let (_folder, file) = saved(&bytes);
            let verified = api::export::verify(&read_text(&file).unwrap(), None);
            assert_eq!(verified.unwrap().tenant, "acme");
        }
    }

    #[test]
    fn an_error_names_the_file_and_the_place() {
        let wrong = forms("{\n  \"title\" 1\n}").map(|bytes| (bytes, "line 2 column 11"));
        let latin = (
            b"{\n  \"title\": \"M\xFCller\"\n}".to_vec(),
            "line 2 column 14",
        );
        for (bytes, place) in wrong
            .into_iter()
            .chain([latin, (b"\xFF\xFE\0\0{\0\0\0".to_vec(), "UTF-32")])
        {
            let (_folder, file) = saved(&bytes);
            let problem = read_json(&file).unwrap_err();
            assert_eq!(problem.exit(), Exit::Usage);
            let text = chain(&problem);
            assert!(text.contains("saved.json"), "{text}");
            assert!(text.contains(place), "{text}");
        }
        let (_folder, file) = saved(b"\xFF\xFE{");
        assert!(read_json(&file).is_err());
    }
}
