//! Makes a large input of a small one, and keeps its grammar.
//!
//! A fuzzer's inputs are small, and coverage does not reward repetition. So it would not find a conversion that
//! multiplies its input. Here one or two places grow: a text becomes long, or an element, member, line or pair is
//! repeated. A long text beside many elements finds what copies or reads the text for each of them.

/// The numbers of `SplitMix64`.
pub(super) struct Random(pub(super) u64);

impl Random {
    /// A number below `end`, which is not 0.
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        usize::try_from((mixed ^ (mixed >> 31)) % end as u64).expect("it is below `end`")
    }

    /// The offset of one of the bytes that fit.
    fn place(&mut self, text: &[u8], fits: impl Fn(u8) -> bool) -> Option<usize> {
        let places: Vec<usize> = (0..text.len()).filter(|at| fits(text[*at])).collect();
        (!places.is_empty()).then(|| places[self.below(places.len())])
    }
}

/// The input with about `bytes` more at each of one or two places.
pub(super) fn stretched(data: &[u8], random: &mut Random, bytes: usize) -> Vec<u8> {
    let first = repeated(data, random, bytes);
    let second = match random.below(4) {
        0 => None,
        1 => repeated(data, random, bytes),
        _ => lengthened(data, random, bytes),
    };
    let mut insertions: Vec<Insertion> = first.into_iter().chain(second).collect();
    insertions.sort_by_key(|insertion| insertion.at);
    let mut stretched = data.to_vec();
    for Insertion { at, text } in insertions.into_iter().rev() {
        stretched.splice(at..at, text);
    }
    stretched
}

struct Insertion {
    at: usize,
    text: Vec<u8>,
}

/// Repeats one character.
fn lengthened(data: &[u8], random: &mut Random, bytes: usize) -> Option<Insertion> {
    let at = random.place(data, |byte| {
        byte.is_ascii_alphanumeric() || b" \t./".contains(&byte)
    })?;
    let text = vec![data[at]; bytes];
    Some(Insertion { at, text })
}

/// Repeats what follows a bracket or a separator, or the smallest thing that may stand there.
fn repeated(data: &[u8], random: &mut Random, bytes: usize) -> Option<Insertion> {
    let before = random.place(data, |byte| b"[{,;\n".contains(&byte))?;
    let (at, opening) = (before + 1, data[before]);
    let separator = if b";\n".contains(&opening) {
        opening
    } else {
        b','
    };
    let rest = &data[at..];
    let element: &[u8] = match (opening, random.below(4)) {
        (b'[', 0) => b"{}",
        (b'{', 0) => b"\"a\":0",
        (b'{', 1) => b"\"a\":{\"\":{\"\":{\"\":{}}}}",
        _ => &rest[..element_length(rest, separator)],
    };
    // A number makes the copies differ.
    let numbered = random.place(element, |byte| byte.is_ascii_alphabetic());
    let numbered = numbered.filter(|_| random.below(2) == 0);
    let (head, tail) = element.split_at(numbered.unwrap_or(0));
    let (mut text, mut number) = (Vec::new(), 0_u32);
    while text.len() < bytes {
        text.extend_from_slice(head);
        if numbered.is_some() {
            text.extend(format!("{number:x}").bytes());
            number += 1;
        }
        text.extend_from_slice(tail);
        text.push(separator);
    }
    if matches!(rest.first(), Some(b']' | b'}')) {
        text.pop();
    }
    Some(Insertion { at, text })
}

/// The length of the line, pair, or JSON element or member with which `rest` begins.
fn element_length(rest: &[u8], separator: u8) -> usize {
    let (mut depth, mut is_quoted, mut is_escaped) = (0_usize, false, false);
    let is_end = |byte: &u8| {
        if separator != b',' {
            return *byte == separator || *byte == b'\n' || (separator == b';' && *byte == b'"');
        }
        let was_escaped = is_escaped;
        is_escaped = *byte == b'\\' && !was_escaped;
        match byte {
            b'"' if !was_escaped => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'[' | b'{' => depth += 1,
            b']' | b'}' | b',' if depth == 0 => return true,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        false
    };
    rest.iter().position(is_end).unwrap_or(rest.len())
}
