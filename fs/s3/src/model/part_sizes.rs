use std::fmt;
use std::ops::Range;

/// Maximum number of runs that are stored with an object.
const RUNS_LIMIT: usize = 16;

/// The sizes of an object's parts, as runs of a size and a count. Empty if they are not known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PartSizes(Vec<(u64, u16)>);

impl PartSizes {
    pub(crate) fn new(sizes: &[u64]) -> Self {
        let run = |run: &[u64]| Some((run[0], u16::try_from(run.len()).ok()?));
        let runs: Option<Vec<_>> = sizes.chunk_by(u64::eq).map(run).collect();
        Self(runs.filter(|runs| runs.len() <= RUNS_LIMIT).unwrap_or_default())
    }

    /// Parses the text of [`fmt::Display`].
    pub(crate) fn decode(text: &str) -> Self {
        let run = |run: &str| run.split_once('x').and_then(|(size, count)| size.parse().ok().zip(count.parse().ok()));
        Self(text.split(' ').map(run).collect::<Option<_>>().unwrap_or_default())
    }

    /// Returns the bytes of the part with `number`, counted from 1.
    pub(crate) fn range_of(&self, number: u16) -> Option<Range<u64>> {
        let (mut offset, mut index) = (0_u64, number.checked_sub(1)?);
        for &(size, count) in &self.0 {
            offset = offset.checked_add(size.checked_mul(index.min(count).into())?)?;
            if index < count {
                return Some(offset..offset.checked_add(size)?);
            }
            index -= count;
        }
        None
    }
}

impl fmt::Display for PartSizes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let runs: Vec<String> = self.0.iter().map(|(size, count)| format!("{size}x{count}")).collect();
        formatter.write_str(&runs.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::PartSizes;

    #[test]
    fn runs_give_the_range_of_each_part() {
        let sizes = PartSizes::new(&[8, 8, 8, 3]);
        assert_eq!(sizes.to_string(), "8x3 3x1");
        assert_eq!(PartSizes::decode("8x3 3x1"), sizes);
        let ranges = [0, 1, 3, 4, 5].map(|number| sizes.range_of(number));
        assert_eq!(ranges, [None, Some(0..8), Some(16..24), Some(24..27), None]);
        assert_eq!(PartSizes::new(&(1..=17).collect::<Vec<_>>()).range_of(1), None);
    }
}
