//! Decodes a file, and splits it into its documents.

/// Reads UTF-8 and UTF-16, as editors and shells of Windows save it.
///
/// # Errors
/// The number of the first line that is neither.
pub fn decode(bytes: &[u8]) -> Result<String, usize> {
    let line = |before: &str| before.matches('\n').count() + 1;
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| -> Result<String, usize> {
        // Half a unit becomes half a character, which is an error.
        let unit = |pair: &[u8]| pair.try_into().map_or(0xd800, unit);
        let mut text = String::with_capacity(bytes.len());
        for letter in char::decode_utf16(bytes.chunks(2).map(unit)) {
            text.push(letter.map_err(|_| line(&text))?);
        }
        Ok(text)
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        // Without a mark: the first character of a manifest is ASCII.
        [1..=u8::MAX, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0, 1..=u8::MAX, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(error) => {
                let (before, _) = bytes.split_at(error.valid_up_to());
                return Err(line(&String::from_utf8_lossy(before)));
            }
        },
    };
    // PowerShell's `>>` appends UTF-16 to any file.
    match text.find('\0') {
        Some(at) => Err(line(&text[..at])),
        None => Ok(text),
    }
}

/// The byte order mark, with which some editors begin a file.
const MARK: char = '\u{feff}';

/// The text of one document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Part {
    /// The document, with the comments before it.
    pub text: String,
    /// Number of lines of the file before `text`.
    pub lines_before: usize,
}

/// Splits a file into its documents. Empty ones are left out.
pub fn split(text: &str) -> Vec<Part> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let is_marker = |line: &str, marker| {
        line.strip_prefix(marker)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\t']))
    };
    let mut all = Vec::new();
    let (mut current, mut has_start, mut has_content) = (Part::default(), false, false);
    for (number, marked) in text.lines().enumerate() {
        let line = marked.trim_start_matches(MARK);
        let (starts, ends) = (is_marker(line, "---"), is_marker(line, "..."));
        let is_directive = line.starts_with("%YAML") || line.starts_with("%TAG");
        // A mark inside a file is the start of another one that was appended.
        let is_boundary = starts || ends || is_directive || line.len() < marked.len();
        if is_boundary && has_content {
            all.push(std::mem::take(&mut current));
        }
        // Comments and `%YAML` belong to the document that starts after them.
        if is_boundary && (has_content || has_start || ends) {
            current = Part { text: String::new(), lines_before: number };
            (has_start, has_content) = (false, false);
        }
        has_start |= starts;
        let content = match line {
            _ if ends || is_directive => "",
            _ if starts => &line["---".len()..],
            line => line,
        };
        has_content |= !content.trim_start().is_empty() && !content.trim_start().starts_with('#');
        if !ends {
            current.text.push_str(line);
        }
        current.text.push('\n');
    }
    if has_content {
        all.push(current);
    }
    all
}
