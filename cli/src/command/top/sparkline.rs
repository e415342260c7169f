//! Values over time in one line of text.

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// A time without a measurement. Zero is the lowest bar.
const GAP: char = '·';

/// One character for each value. The bars reach from zero to `top`, or to the highest value if that is higher.
pub(super) fn sparkline(values: &[Option<u64>], top: u64) -> String {
    let top = u128::from(values.iter().flatten().copied().fold(top.max(1), u64::max));
    let bar = |value: u64| {
        let level = (u128::from(value) * 7 + top / 2) / top;
        BARS[usize::try_from(level).unwrap_or(7).min(7)]
    };
    values.iter().map(|value| value.map_or(GAP, bar)).collect()
}

/// The mean of some values; `None` if there are none.
pub(super) fn mean(values: impl Iterator<Item = u64>) -> Option<u64> {
    let (sum, count) =
        values.fold((0_u128, 0_u128), |(sum, count), value| (sum + u128::from(value), count + 1));
    u64::try_from(sum.checked_div(count)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_differs_from_zero() {
        assert_eq!(sparkline(&[Some(0), None, Some(50), Some(100)], 0), "▁·▅█");
        assert_eq!(sparkline(&[Some(0), Some(10)], 1_000), "▁▁");
        assert_eq!(sparkline(&[Some(0), Some(u64::MAX)], 0), "▁█");
        assert_eq!((mean([1, 3].into_iter()), mean(std::iter::empty())), (Some(2), None));
    }
}
