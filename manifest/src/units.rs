//! Parsers for sizes and amounts of CPU, as manifests and flags write them.

use std::time::Duration;

/// Parses a number without a sign. `str::parse` alone would accept `+5`.
pub fn digits(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

/// Parses a size in bytes: `64MiB`, `512KiB`, `2G`. Units are powers of 1,024.
///
/// # Errors
/// The expected format, or that the number is too large.
pub fn bytes(text: &str) -> Result<u64, String> {
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, unit) = text.split_at(digits);
    let shift = match unit.trim_end_matches('B').trim_end_matches('i') {
        "" => 0,
        "K" | "k" => 10,
        "M" | "m" => 20,
        "G" | "g" => 30,
        _ => return Err("write it like 64MiB, 512KiB or 2GiB".into()),
    };
    let number: u64 = number.parse().map_err(|_| "begin with a whole number".to_owned())?;
    number.checked_mul(1 << shift).ok_or_else(|| "the number is too large".into())
}

/// Parses the memory of a job like [`bytes`]. Rejects a number below 1 MiB without a unit, because no job
/// runs with so few bytes.
///
/// # Errors
/// The expected format, or the number with its unit.
pub fn memory(text: &str) -> Result<u64, String> {
    let bytes = bytes(text)?;
    match text.parse::<u64>() {
        Ok(1..MEMORY_BYTES_MIN) => {
            Err(format!("{text} without a unit means bytes: write {text}MiB"))
        }
        _ => Ok(bytes),
    }
}

/// Least memory of a job that a user can mean by a number without a unit.
const MEMORY_BYTES_MIN: u64 = 1 << 20;

/// Parses an amount of CPU in thousandths of a core: `250m` is 250, `2` is 2,000, `0.5` is 500.
///
/// # Errors
/// The expected format, or that the number is too large.
pub fn cpu_millis(text: &str) -> Result<u64, String> {
    let (number, factor) = match text.strip_suffix('m') {
        Some(number) => (number, 1),
        None => (text, 1_000),
    };
    if let Some((whole, part)) = number.split_once('.').filter(|_| factor > 1) {
        let thousandths = digits(&format!("{part:0<3}")).filter(|_| (1..=3).contains(&part.len()));
        let sum =
            digits(whole).and_then(|whole| whole.checked_mul(1_000)?.checked_add(thousandths?));
        return sum.ok_or_else(|| "write it like 250m, 0.25 or 2".into());
    }
    let number = digits(number).ok_or("write it like 250m or 2")?;
    number.checked_mul(factor).ok_or_else(|| "the number is too large".into())
}

/// Converts a duration to milliseconds, as the API takes it.
pub fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_cores_are_parsed() {
        assert_eq!(bytes("64MiB"), Ok(64 << 20));
        assert_eq!(bytes("2G"), Ok(2 << 30));
        assert_eq!(bytes("17"), Ok(17));
        for (text, size) in
            [("0", 0), ("512MiB", 512 << 20), ("50000000", 50_000_000), ("512B", 512)]
        {
            assert_eq!(memory(text), Ok(size), "{text}");
        }
        assert_eq!(cpu_millis("250m"), Ok(250));
        assert_eq!(cpu_millis("2"), Ok(2_000));
        assert_eq!(cpu_millis("0.5"), Ok(500));
        assert_eq!(cpu_millis("1.25"), Ok(1_250));
        assert_eq!(bytes("512m"), Ok(512 << 20));
    }

    #[test]
    fn invalid_values_are_rejected() {
        for text in ["", "MiB", "1.5G", "-1", "9999999999999G", "1T"] {
            assert!(bytes(text).is_err(), "{text}");
        }
        for text in ["1", "512", "65536", "1048575"] {
            assert!(memory(text).unwrap_err().ends_with(&format!("write {text}MiB")), "{text}");
        }
        for text in ["1.", ".5", "0.0001", "1.5m", "-0.5", "1.+5"] {
            assert!(cpu_millis(text).is_err(), "{text}");
        }
    }
}
