//! Suggestions for misspelled names.

/// Minimum Jaro–Winkler similarity for a useful suggestion.
const MIN_SIMILARITY: f64 = 0.8;

/// Returns the entry in `candidates` most similar to `name`, or `None` if none is close enough.
#[must_use]
pub fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    candidates
        .map(|candidate| (strsim::jaro_winkler(name, candidate), candidate))
        .filter(|(similarity, _)| *similarity >= MIN_SIMILARITY)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn misspelled_name_gets_suggestion() {
        let known = ["c2s.listen", "c2s.tls_listen", "database.url", "data_dir"];
        for (name, expected) in [
            ("c2s.lisen", Some("c2s.listen")),
            ("c2s.tls-listen", Some("c2s.tls_listen")),
            ("database.uri", Some("database.url")),
            ("datadir", Some("data_dir")),
            ("zzz", None),
        ] {
            assert_eq!(nearest(name, known.into_iter()), expected, "{name}");
        }
    }
}
