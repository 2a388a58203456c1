use cairn_proto::wire::Label;

/// Returns the number of our labels, widest first, from the first one that differs from `theirs`. A client without
/// labels is equally far from every node.
pub(crate) fn distance(ours: &[Label], theirs: &[Label]) -> usize {
    let shared = ours.iter().zip(theirs).take_while(|(our, their)| our == their).count();
    ours.len() - shared
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::Label;

    use super::distance;

    fn labels(values: [&str; 3]) -> Vec<Label> {
        let keys = ["region", "datacenter", "rack"];
        keys.into_iter()
            .zip(values)
            .map(|(key, value)| Label { key: key.to_owned(), value: value.to_owned() })
            .collect()
    }

    #[test]
    fn distance_counts_labels_from_the_first_difference() {
        let origin = labels(["eu", "a", "r1"]);
        assert_eq!(distance(&origin, &origin), 0);
        assert_eq!(distance(&origin, &labels(["eu", "a", "r2"])), 1);
        assert_eq!(distance(&origin, &labels(["us", "a", "r1"])), 3);
        assert_eq!(distance(&[], &origin), 0);
        assert_eq!(distance(&origin, &[]), 3);
    }
}
