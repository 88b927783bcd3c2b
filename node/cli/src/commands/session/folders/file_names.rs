//! The file of a login in a folder. Files of different names stay apart where letter case does not count, and none is
//! hidden, looks like an option or is a device of Windows. The marks use `=`, which no name has.

/// The extensions that are not part of a name.
const EXTENSIONS: [&str; 5] = ["json", "txt", "har", "csv", "tsv"];

/// The file name without its extension. After `=`, a hexadecimal number has a bit for each capital letter.
pub(super) fn stem_of(name: &str) -> String {
    let capitals = name.bytes().rev().fold(0_u128, |bits, byte| {
        bits << 1 | u128::from(byte.is_ascii_uppercase())
    });
    let first = name
        .split('.')
        .next()
        .unwrap_or_default()
        .to_ascii_lowercase();
    let is_device = matches!(
        first.as_bytes(),
        b"con"
            | b"prn"
            | b"aux"
            | b"nul"
            | [b'c', b'o', b'm', b'0'..=b'9']
            | [b'l', b'p', b't', b'0'..=b'9']
    );
    let mark = if is_device || name.starts_with(['.', '-']) {
        "="
    } else {
        ""
    };
    if capitals == 0 {
        format!("{mark}{name}")
    } else {
        format!("{mark}{name}={capitals:x}")
    }
}

/// The name that a file stands for. It may be invalid.
pub(super) fn name_of(file: &str) -> String {
    let stem = match file.rsplit_once('.') {
        Some((stem, end)) if EXTENSIONS.iter().any(|it| it.eq_ignore_ascii_case(end)) => stem,
        _ => file,
    };
    let stem = stem.strip_prefix('=').unwrap_or(stem);
    let Some((name, mark)) = stem.rsplit_once('=') else {
        return stem.to_owned();
    };
    if mark.eq_ignore_ascii_case("id") {
        return name.to_owned();
    }
    let Ok(mut capitals) = u128::from_str_radix(mark, 16) else {
        return stem.to_owned();
    };
    let cased = |letter: char| {
        let is_capital = capitals & 1 == 1;
        capitals >>= 1;
        if is_capital {
            letter.to_ascii_uppercase()
        } else {
            letter.to_ascii_lowercase()
        }
    };
    name.chars().map(cased).collect()
}

/// Whether a file is hidden, or one that Windows leaves in folders.
pub(super) fn is_ignored(file: &str) -> bool {
    file.starts_with('.')
        || ["thumbs.db", "desktop.ini"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(file))
}

#[test]
fn a_name_comes_back_from_its_file_also_in_lower_case() {
    let longest = "A".repeat(128);
    for (name, stem) in [
        ("github", "github"),
        ("GitHub", "GitHub=9"),
        ("..", "=.."),
        ("Com1.a", "=Com1.a=1"),
        ("a+b@c.json", "a+b@c.json"),
        (&longest, &format!("{longest}={}", "f".repeat(32))),
    ] {
        assert_eq!(stem_of(name), stem);
        assert_eq!(name_of(&format!("{}.JSON", stem.to_lowercase())), name);
    }
    assert_eq!(name_of("Ada@example.com"), "Ada@example.com");
}
