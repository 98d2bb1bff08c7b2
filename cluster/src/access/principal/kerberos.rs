//! Names of users who log in by Kerberos, as Kafka makes them from their principals with
//! `sasl.kerberos.principal.to.local.rules`.

use fancy_regex::Regex;
use thiserror::Error;

use super::{
    replacement::{MissingGroup, Replacement, TooManySteps, whole_pattern},
    rule::Case,
};

/// The principal of a client that has shown the KDC no key (RFC 8062).
const ANONYMOUS: [&str; 2] = ["WELLKNOWN", "ANONYMOUS"];

/// Why a principal has no user.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum KerberosNameError {
    #[error("the principal {principal:?} is anonymous, or is not NAME@REALM or NAME/HOST@REALM: log in as another")]
    Form { principal: String },
    #[error(
        "no rule of sasl.kerberos.principal.to.local.rules matches {principal:?}: add one on the brokers; DEFAULT is \
         only for the realm {default_realm}"
    )]
    NoRule { principal: String, default_realm: String },
    #[error(
        "sasl.kerberos.principal.to.local.rules gives {principal:?} the name {name:?}: change the rule, because a \
         name must not be empty or have a / or @"
    )]
    BadName { principal: String, name: String },
    /// Trying the next rule might grant the rights of another user.
    #[error(
        "a pattern of sasl.kerberos.principal.to.local.rules takes too many steps for {principal:?}: make it simpler"
    )]
    TooManySteps { principal: String },
}

/// `sasl.kerberos.principal.to.local.rules`. The first rule that matches counts.
#[derive(Clone, Debug)]
pub struct KerberosRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// The first part of any principal in the default realm.
    Default,
    Custom(Box<CustomRule>),
}

/// `RULE:[COUNT:FORMAT](PATTERN)s/FROM/TO/g/L`
#[derive(Clone, Debug)]
struct CustomRule {
    /// Parts before the realm.
    part_count: usize,
    format: Vec<FormatPiece>,
    pattern: Option<Regex>,
    substitution: Option<Replacement>,
    /// The substitution applies to all matches, and not only to the first.
    is_global: bool,
    case: Option<Case>,
}

#[derive(Clone, Debug)]
enum FormatPiece {
    Literal(String),
    /// 0 is the realm.
    Part(usize),
}

impl KerberosRules {
    /// Reads the elements of the setting.
    ///
    /// # Errors
    /// What is wrong, for users. Unlike in Kafka, that includes a `$` that names nothing.
    pub fn parse<'a>(rules: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let parse = |text: &str| match text {
            "DEFAULT" => Ok(Rule::Default),
            _ => match CustomRule::parse(text) {
                Ok(rule) => Ok(Rule::Custom(Box::new(rule))),
                Err(reason) => Err(format!("{text:?} is invalid: {reason}")),
            },
        };
        let rules: Vec<Rule> = rules.into_iter().map(parse).collect::<Result<_, _>>()?;
        if rules.is_empty() {
            return Err("nobody can log in without a rule: add DEFAULT".into());
        }
        Ok(Self(rules))
    }

    /// The user of a principal such as `etl/host@EXAMPLE.COM`, without `User:`.
    ///
    /// # Errors
    /// [`KerberosNameError`].
    pub fn user(&self, principal: &str, default_realm: &str) -> Result<String, KerberosNameError> {
        let parts = realm_and_parts(principal);
        let principal = principal.to_owned();
        let Some(parts) = parts else {
            return Err(KerberosNameError::Form { principal });
        };
        for rule in &self.0 {
            let name = match rule {
                Rule::Default => Ok((parts[0] == default_realm).then(|| parts[1].to_owned())),
                Rule::Custom(rule) => rule.apply(&parts),
            };
            match name {
                Ok(None) => {}
                Ok(Some(name)) if name.is_empty() || name.contains(['/', '@']) => {
                    return Err(KerberosNameError::BadName { principal, name });
                }
                Ok(Some(name)) => return Ok(name),
                Err(TooManySteps) => return Err(KerberosNameError::TooManySteps { principal }),
            }
        }
        Err(KerberosNameError::NoRule {
            principal,
            default_realm: default_realm.to_owned(),
        })
    }
}

/// The realm, followed by the one or two parts before it.
fn realm_and_parts(principal: &str) -> Option<Vec<&str>> {
    let (name, realm) = principal.split_once('@')?;
    let parts = Vec::from_iter([realm].into_iter().chain(name.split('/')));
    // A backslash escapes a separator or a control character: `a\/b` is one part.
    let is_plain = !principal.contains('\\') && !realm.contains(['/', '@']);
    (is_plain && parts.len() <= 3 && parts[1..] != ANONYMOUS).then_some(parts)
}

impl CustomRule {
    fn parse(text: &str) -> Result<Self, String> {
        let malformed = || {
            "write DEFAULT, or RULE:[COUNT:FORMAT] with an optional (PATTERN), s/FROM/TO/ and /L or /U; a rule has no \
             comma, and a pattern no parentheses"
                .to_owned()
        };
        let rest = text.strip_prefix("RULE:[").ok_or_else(malformed)?;
        let (count, rest) = rest.split_once(':').ok_or_else(malformed)?;
        let (format, mut rest) = rest.split_once(']').ok_or_else(malformed)?;
        let part_count = count.parse().map_err(|_| malformed())?;
        let mut rule = Self {
            part_count,
            format: parse_format(format, part_count)?,
            pattern: None,
            substitution: None,
            is_global: false,
            case: None,
        };
        if let Some(inside) = rest.strip_prefix('(') {
            let (pattern, after) = inside.split_once(')').ok_or_else(malformed)?;
            rule.pattern = Some(whole_pattern(pattern)?);
            rest = after;
        }
        if let Some(inside) = rest.strip_prefix("s/") {
            let (from, inside) = inside.split_once('/').ok_or_else(malformed)?;
            let (to, after) = inside.split_once('/').ok_or_else(malformed)?;
            rule.substitution = Some(Replacement::new(from, to, MissingGroup::Invalid)?);
            rule.is_global = after.starts_with('g');
            rest = after.strip_prefix('g').unwrap_or(after);
        }
        rule.case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => None,
            "L" => Some(Case::Lower),
            "U" => Some(Case::Upper),
            _ => return Err(malformed()),
        };
        Ok(rule)
    }

    /// The name for a realm and its parts; `None` if the rule does not match.
    fn apply(&self, parts: &[&str]) -> Result<Option<String>, TooManySteps> {
        if parts.len() - 1 != self.part_count {
            return Ok(None);
        }
        let mut name = String::from_iter(self.format.iter().map(|piece| match piece {
            FormatPiece::Literal(text) => text,
            FormatPiece::Part(index) => parts[*index],
        }));
        if let Some(pattern) = &self.pattern
            && !pattern.is_match(&name).map_err(|_| TooManySteps)?
        {
            return Ok(None);
        }
        if let Some(substitution) = &self.substitution {
            name = substitution.apply(&name, if self.is_global { usize::MAX } else { 1 })?;
        }
        Ok(Some(Case::apply(self.case, name)))
    }
}

fn parse_format(format: &str, part_count: usize) -> Result<Vec<FormatPiece>, String> {
    let mut sections = format.split('$');
    let mut pieces = vec![FormatPiece::Literal(sections.next().unwrap_or_default().to_owned())];
    for section in sections {
        let literal = section.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let index = section[..section.len() - literal.len()].parse().ok();
        let index = index.filter(|index| *index <= part_count);
        let index = index.ok_or_else(|| format!("each $ in {format:?} needs a number from 0 to {part_count}"))?;
        pieces.extend([FormatPiece::Part(index), FormatPiece::Literal(literal.to_owned())]);
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/clients/security/test_kerberos.py` checks the same table against Kafka.
    #[test]
    fn rules_give_what_they_give_in_kafka() {
        for line in include_str!("kerberos_names.jsonl").lines() {
            let row: serde_json::Value = serde_json::from_str(line).expect("JSON");
            let text = |field: &str| row[field].as_str();
            let rules = KerberosRules::parse(text("kerberos_rules").expect("rules").split(','));
            let principal = text("principal").expect("a principal");
            let user = rules.ok().and_then(|rules| rules.user(principal, "A.COM").ok());
            assert_eq!(user.as_deref(), text("name"), "{line}");
        }
    }

    #[test]
    fn doubtful_principals_have_no_user() {
        let rules = KerberosRules::parse(["RULE:[1:$1](empty)s/.*//", "DEFAULT"]).expect("valid");
        for principal in [r"admin\/x@A.COM", "WELLKNOWN/ANONYMOUS@A.COM", "admin", "empty@A.COM"] {
            assert!(rules.user(principal, "A.COM").is_err(), "{principal}");
        }
        assert!(KerberosRules::parse([]).is_err());
    }

    #[test]
    fn a_pattern_that_takes_too_many_steps_does_not_pass_to_the_next_rule() {
        let rules = KerberosRules::parse([r"RULE:[1:$1]s/(a|aa)+\1(?=b)c//", "DEFAULT"]).expect("valid");
        let refused = rules.user(&format!("{}@A.COM", "a".repeat(60)), "A.COM");
        assert!(
            matches!(refused, Err(KerberosNameError::TooManySteps { .. })),
            "{refused:?}"
        );
    }
}
