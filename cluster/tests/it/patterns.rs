//! Patterns. The matches and syntax errors are those of RE2J 1.8.

use millrace_cluster::group::pattern::{PATTERN_BYTES_MAX, Pattern, PatternError};

#[test]
fn a_pattern_matches_whole_names_as_in_re2j() {
    for (pattern, matching, others) in [
        ("orders", "orders", "orders2 my-orders Orders"),
        ("a|b.*", "a b b1", "ab a1"),
        ("^(eu|us)-\\d{1,2}$", "eu-1 us-22", "eu- eu-333"),
        ("(?i)a(?-i:b)c", "AbC abc", "aBc"),
        ("((?i)a)b", "Ab", "AB"),
        ("(?i)[^a]", "b", "a A"),
        ("\\Qa.b\\E+", "a.b a.bb", "axb a.ba.b"),
        ("\\Qa.|b", "", "a. b"),
        ("[a&&b]", "a b", "c"),
        ("[+--.]", "- .", "a"),
        ("[[a]", "a", "b"),
        ("[]a-]", "a -", "b"),
        ("[[:upper:][:^alpha:]]", "A 1 _", "a"),
        ("[\\d\\W]", "1 - .", "a _"),
        ("\\p{Lu}\\pL\\P{^Nd}", "Aa1", "aa1 Aaa"),
        ("\\141\\x62\\x{63}\\-", "abc-", "abc"),
        ("a{,2}|b{x}|c", "c", "a aa b"),
        ("a{2,}?", "aa aaa", "a"),
        ("\\<a\\>|b\\b.*", "b b.c", "a bc"),
        ("(?P<n>a)(?<m>b)", "ab", "a"),
        ("é|[^é]", "a", "ab"),
    ] {
        let compiled = Pattern::new(pattern).unwrap_or_else(|e| panic!("{pattern}: {e}"));
        for (names, expected) in [(matching, true), (others, false)] {
            for name in names.split_whitespace() {
                assert_eq!(compiled.matches(name), expected, "{pattern} on {name}");
            }
        }
    }
}

#[test]
fn what_re2j_refuses_is_refused() {
    let invalid = r"* (a a)|(b [a [] [b-a] a** a*+ a{2}{3} a{1001} a{2,1} \ (a)\1 \C \Z \y \x6 \x{110000} \p{Nothing}
                    (?=a) (?!a) (?<=a) (?x)a (?-) (?<n>a)(?<n>b) [[:letter:]] [a-\d] |+";
    for pattern in invalid.split_whitespace() {
        let refused = Pattern::check(pattern);
        assert!(matches!(refused, Err(PatternError::Syntax { .. })), "{pattern}");
    }
}

#[test]
fn huge_patterns_are_refused() {
    let bytes = PATTERN_BYTES_MAX + 1;
    assert_eq!(Pattern::check(&"a".repeat(bytes)), Err(PatternError::TooLong { bytes }));
    let nested = |depth: usize| format!("{}a{}", "(b|c".repeat(depth), ")*".repeat(depth));
    for pattern in ["((a{1000}){1000}){1000}", &nested(51)] {
        assert_eq!(Pattern::check(pattern), Err(PatternError::TooComplex));
    }
    assert_eq!(Pattern::check(&nested(50)), Ok(()));
    let names: Vec<String> = (0..500).map(|n| format!("some-long-name-of-a-topic-{n}")).collect();
    assert!(Pattern::new(&names.join("|")).is_ok_and(|pattern| pattern.matches(&names[321])));
}
