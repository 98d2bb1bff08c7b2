//! Names of clients that show a certificate, as Kafka makes them: the certificate's distinguished
//! name, changed by `ssl.principal.mapping.rules`.
//!
//! A distinguished name has two spellings ([`subject`]): Java's, and a plain one that Millrace
//! 0.1.0 gave to users and that ACLs and rules may be written in. They differ for few certificates,
//! whose users have both names. [`MappingRules::user`] decides which name grants rights, and which
//! only counts for denials.
//!
//! [`KerberosRules`] name the clients that log in by Kerberos.

mod java_pattern;
mod kerberos;
mod replacement;
mod rule;
mod subject;

use thiserror::Error;

pub use self::kerberos::{KerberosNameError, KerberosRules};
use self::{replacement::TooManySteps, rule::Rule, subject::Subject};

/// The distinguished name of a certificate (DER) as Java writes it, for example
/// `CN=alice,OU=Sales,O=Acme`.
#[must_use]
pub fn distinguished_name(certificate: &[u8]) -> Option<String> {
    Subject::of(certificate).map(|subject| subject.java)
}

/// The user of a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    /// Its name, without `User:`.
    pub name: String,
    /// The user's name in the other spelling, if the two differ.
    pub alias: Option<Alias>,
}

/// A second name of a user. An ACL that denies this name applies to the user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alias {
    /// The name.
    pub name: String,
    /// Whether the user also gets the rights and quotas of this name. It does not if the name may
    /// belong to another user.
    pub grants: bool,
}

/// Why a certificate has no user.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum NameError {
    /// The bytes are not a certificate.
    #[error("the name in the client's certificate cannot be read")]
    Unreadable,
    /// The rules have no `DEFAULT`, and none matches.
    #[error("no rule of ssl.principal.mapping.rules matches {name}")]
    NoRule {
        /// The distinguished name.
        name: String,
    },
    /// A value looks like an attribute, and the two spellings match different rules.
    #[error(
        "two rules of ssl.principal.mapping.rules give {name} different names, since one matches it only without \
         escapes: write that rule for the name as it is shown here"
    )]
    Ambiguous {
        /// The distinguished name.
        name: String,
    },
    /// A rule exceeded the step limit. Trying the next rule might grant the rights of another user.
    #[error("a pattern of ssl.principal.mapping.rules takes too many steps for {name}: make it simpler")]
    TooManySteps {
        /// The distinguished name.
        name: String,
    },
}

/// `ssl.principal.mapping.rules` (KIP-371). The first rule that matches counts. `None` is `DEFAULT`,
/// the name as it is.
#[derive(Clone, Debug)]
pub struct MappingRules(Vec<Option<Rule>>);

/// The result of the rules for one spelling.
struct Mapped {
    /// Position of the rule that matches.
    rule: usize,
    name: String,
}

impl MappingRules {
    /// Reads `DEFAULT` and `RULE:PATTERN/REPLACEMENT/[LU]`, separated by commas.
    ///
    /// # Errors
    /// What is wrong, for users.
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_gap = |letter: char| letter == ',' || letter.is_whitespace();
        let mut rules = Vec::new();
        let mut rest = text.trim_start_matches(is_gap);
        while !rest.is_empty() {
            let (rule, after) = if let Some(after) = rest.strip_prefix("DEFAULT") {
                (None, after)
            } else if let Some(rule) = rest.strip_prefix("RULE:") {
                Rule::parse(rule).map(|(rule, after)| (Some(rule), after))?
            } else {
                return Err(format!("{rest:?} begins neither with DEFAULT nor with RULE:"));
            };
            rules.push(rule);
            let after = after.trim_start();
            if !after.is_empty() && !after.starts_with(',') {
                return Err(format!("there must be a comma before {after:?}"));
            }
            rest = after.trim_start_matches(is_gap);
        }
        if text.trim().is_empty() {
            rules.push(None);
        } else if rules.is_empty() {
            return Err(format!("{text:?} has no rule: write DEFAULT"));
        }
        Ok(Self(rules))
    }

    /// The name that Kafka gives a client with this distinguished name; `None` if no rule matches.
    #[must_use]
    pub fn name(&self, distinguished_name: &str) -> Option<String> {
        let mapped = self.first(distinguished_name, |rule| rule.apply_java(distinguished_name));
        mapped.ok()?.map(|mapped| mapped.name)
    }

    /// The user of a certificate (DER).
    ///
    /// Its name is Kafka's, and that of the plain spelling is an alias. The exception is a rule that
    /// is written for the plain spelling: it then gives the name, and Kafka's name, which a later
    /// rule may share with another user, counts only for denials.
    ///
    /// # Errors
    /// The certificate cannot be read, no rule matches, the two spellings match different rules
    /// that may name another user, or a pattern takes too many steps.
    pub fn user(&self, certificate: &[u8]) -> Result<User, NameError> {
        let subject = Subject::of(certificate).ok_or(NameError::Unreadable)?;
        let name = || subject.java.clone();
        let too_many = |TooManySteps| NameError::TooManySteps { name: name() };
        let java = self.first(&subject.java, |rule| rule.apply_java(&subject.java));
        let plain = self.first(&subject.plain, |rule| match rule.has_plain_syntax() {
            true => Ok(rule.apply_plain(&subject.plain)),
            false => rule.apply_java(&subject.java),
        });
        let (java, plain) = (java.map_err(too_many)?, plain.map_err(too_many)?);
        let (name, alias, grants) = match (java, plain) {
            (Some(java), Some(plain)) if is_rule_for_plain(&subject, &java, &plain) => {
                (plain.name, Some(java.name), false)
            }
            // An earlier rule may be written for this spelling, or may match it by accident. Both
            // names may belong to another user.
            (Some(java), Some(plain))
                if plain.rule < java.rule && plain.name != java.name && self.0[java.rule].is_some() =>
            {
                return Err(NameError::Ambiguous { name: name() });
            }
            (Some(java), Some(plain)) => {
                let is_whole = self.0[plain.rule].is_none();
                let is_alike = !subject.imitates_attribute || differ_in_escapes(&java.name, &plain.name);
                (
                    java.name,
                    Some(plain.name),
                    is_whole || plain.rule == java.rule && is_alike,
                )
            }
            (Some(java), None) => (java.name, None, false),
            (None, Some(plain)) if !subject.imitates_attribute => (plain.name, None, false),
            (None, _) => return Err(NameError::NoRule { name: name() }),
        };
        let alias = alias.filter(|alias| *alias != name).map(|name| Alias { name, grants });
        Ok(User { name, alias })
    }

    /// The result of the first rule that matches; `DEFAULT` gives `whole`.
    fn first(
        &self,
        whole: &str,
        apply: impl Fn(&Rule) -> Result<Option<String>, TooManySteps>,
    ) -> Result<Option<Mapped>, TooManySteps> {
        for (at, rule) in self.0.iter().enumerate() {
            if let Some(name) = rule.as_ref().map_or_else(|| Ok(Some(whole.to_owned())), &apply)? {
                return Ok(Some(Mapped { rule: at, name }));
            }
        }
        Ok(None)
    }
}

/// Whether a rule expects the plain spelling: in Java's it does not match, or an escape cuts its
/// result short.
fn is_rule_for_plain(subject: &Subject, java: &Mapped, plain: &Mapped) -> bool {
    let is_cut = differ_in_escapes(&subject.java, &subject.plain)
        && java.name != plain.name
        && !differ_in_escapes(&java.name, &plain.name);
    !subject.imitates_attribute && (plain.rule < java.rule || (plain.rule == java.rule && is_cut))
}

/// Whether two names differ, and only in backslashes.
fn differ_in_escapes(one: &str, other: &str) -> bool {
    one != other && one.replace('\\', "") == other.replace('\\', "")
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};
    use x509_parser::{prelude::FromDer, x509::X509Name};

    use super::*;

    #[test]
    fn names_are_written_as_java_writes_them() {
        let mut name = DistinguishedName::new();
        name.push(DnType::CountryName, "DE");
        name.push(DnType::OrganizationName, "Acme, Inc.");
        name.push(DnType::CommonName, " alice");
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.distinguished_name = name;
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        let shown = distinguished_name(certificate.der());
        assert_eq!(shown.as_deref(), Some(r"CN=\ alice,O=Acme\, Inc.,C=DE"));
        assert_eq!(distinguished_name(b"no certificate"), None);
        // Any change gives another name or none.
        for at in 0..certificate.der().len() {
            for flipped in [1, 0x80, 0xFF] {
                let mut damaged = certificate.der().to_vec();
                damaged[at] ^= flipped;
                let _ = distinguished_name(&damaged);
            }
        }
    }

    #[test]
    fn a_value_without_a_keyword_is_shown_as_it_is_encoded() {
        // An e-mail address, short and longer than one byte of the length can say.
        for (length, head) in [(3, "0c03"), (300, "0c82012c")] {
            let mut params = CertificateParams::new(Vec::new()).expect("no names");
            params.distinguished_name = DistinguishedName::new();
            let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
            params.distinguished_name.push(email, "a".repeat(length));
            let key = KeyPair::generate().expect("a key");
            let certificate = params.self_signed(&key).expect("a certificate");
            let expected = format!("1.2.840.113549.1.9.1=#{head}{}", "61".repeat(length));
            assert_eq!(distinguished_name(certificate.der()), Some(expected));
        }
    }

    #[test]
    fn the_first_rule_that_matches_counts() {
        // The example of Kafka's documentation.
        let rules = MappingRules::parse(
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/,RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L,\
             RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L,DEFAULT",
        )
        .expect("valid rules");
        for (name, mapped) in [
            (
                "CN=serviceuser,OU=ServiceUsers,O=Unknown,L=Unknown,ST=Unknown,C=Unknown",
                "serviceuser",
            ),
            (
                "CN=adminUser,OU=Admin,O=Unknown,L=Unknown,ST=Unknown,C=Unknown",
                "adminuser@admin",
            ),
            ("O=x,cn=Bob", "bob"),
            ("O=x", "O=x"),
        ] {
            assert_eq!(rules.name(name).as_deref(), Some(mapped), "{name}");
        }
        let strict = MappingRules::parse(r"RULE:^CN=a\/(.*)$/b\/$1x/U").expect("valid");
        assert_eq!(strict.name("CN=a/c").as_deref(), Some("B/CX"));
        assert_eq!(strict.name("CN=b"), None);
    }

    /// `tests/clients/security/test_certificate_names.py` checks the same table against Java and
    /// Kafka.
    #[test]
    fn names_and_rules_give_what_they_give_in_kafka() {
        let table = include_str!("principal/kafka_names.jsonl");
        for line in table.lines() {
            let row: serde_json::Value = serde_json::from_str(line).expect("JSON");
            let text = |field: &str| row[field].as_str();
            let name = if let Some(hex) = text("der") {
                let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
                let der: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
                Some(Subject::of_name(&X509Name::from_der(&der).expect("a name").1).java)
            } else {
                let rules = MappingRules::parse(text("rules").expect("rules")).expect(line);
                rules.name(text("subject").expect("a subject"))
            };
            assert_eq!(name.as_deref(), text("name"), "{line}");
        }
    }

    /// The user of `CN=…,OU=…`: its name, then `+ALIAS` with rights or `-ALIAS` without.
    fn user(rules: &str, common: impl Into<DnValue>, unit: &str) -> String {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
        params.distinguished_name.push(DnType::CommonName, common);
        let certificate = params.self_signed(&KeyPair::generate().expect("a key"));
        let rules = MappingRules::parse(rules).expect("valid");
        match rules.user(certificate.expect("a certificate").der()) {
            Ok(User { name, alias: None }) => name,
            Ok(User {
                name,
                alias: Some(alias),
            }) => {
                format!("{name} {}{}", if alias.grants { '+' } else { '-' }, alias.name)
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn the_plain_spelling_is_an_alias() {
        assert_eq!(user("DEFAULT", "app", "x"), "CN=app,OU=x");
        assert_eq!(user("DEFAULT", "app", "CN=b"), r"CN=app,OU=CN\=b +CN=app,OU=CN=b");
        assert_eq!(user("RULE:^CN=(.*),.*$/$1/", "app#1", "x"), r"app\#1 +app#1");
        assert_eq!(user("RULE:^CN=(.*),.*$/$1/", "app", "env=prod"), "app");
        assert_eq!(user(r"RULE:^CN=(.*),OU=(.*)$/$2\.$1/", "app", "x"), r"x.app +x\.app");
        let teletex = DnValue::TeletexString("a_b".try_into().expect("valid"));
        assert_eq!(
            user("RULE:^CN=(.*),.*$/$1/,DEFAULT", teletex, "x"),
            "a_b +2.5.4.3=#1403615f62,OU=x"
        );
    }

    #[test]
    fn rules_for_the_plain_spelling_keep_their_users_apart() {
        let rules = "RULE:^CN=(.*),OU=env=test$/test-$1/,RULE:^CN=(.*),.*$/$1/";
        assert_eq!(user(rules, "admin", "env=test"), "test-admin -admin");
        assert_eq!(user("RULE:^CN=(.*),OU=url=x$/$1/", "app", "url=x"), "app");
        assert_eq!(user("RULE:^CN=([a-z#]+).*$/$1/", "admin#b", "x"), "admin#b -admin");
        assert_eq!(user("RULE:^CN=([[:alpha:]]+).*$/${1}/", "alice", "x"), "alice");
        assert_eq!(user("RULE:^CN=(?P<n>.*),.*$/$n/", "alice", "x"), "alice");
    }

    #[test]
    fn a_later_rule_does_not_make_a_restricted_user_another_one() {
        let with_escape = r"RULE:^CN=(.*),OU=env\\=test$/test-$1/,RULE:^CN=(.*),.*$/$1/";
        assert_eq!(user(with_escape, "admin", "env=test"), "test-admin -admin");
        let without = "RULE:^CN=(.*),OU=dc=test$/test-$1/,RULE:^CN=(.*),.*$/$1/";
        assert!(user(without, "admin", "dc=test").starts_with("two rules"));
    }

    #[test]
    fn a_value_that_imitates_an_attribute_gives_no_rights() {
        let rules = "RULE:^.*[Cc][Nn]=([a-z]*).*$/$1/";
        assert_eq!(user(rules, "bob", "CN=admin"), "bob -admin");
        assert_eq!(user(rules, "bob", "xcn=admin"), "bob -admin");
        let rules = "RULE:^.*OU=admins.*$/admin/";
        assert!(user(rules, "OU=admins", "x").starts_with("no rule"));
        assert_eq!(
            user(&format!("{rules},DEFAULT"), "OU=admins", "x"),
            r"CN=OU\=admins,OU=x -admin"
        );
        // A name that a rule in Java's syntax excludes is not admitted in the other spelling.
        let rules = r"RULE:^CN=(.*),OU=(?!env\\=test).*$/$1/";
        assert!(user(rules, "admin", "env=test").starts_with("no rule"));
    }

    #[test]
    fn a_pattern_that_takes_too_long_refuses_the_client() {
        let refused = user(r"RULE:^CN=((?=a)a|a?a)*\1b$/x/,DEFAULT", "a".repeat(60), "x");
        assert!(refused.contains("too many steps"), "{refused}");
    }

    #[test]
    fn rules_that_cannot_be_read_are_refused() {
        for text in [
            "RULE:a",
            "RULE:a/b",
            "RULE:(/b/",
            "OTHER",
            "DEFAULT DEFAULT",
            "RULE:a/b/X",
            r"RULE:\p{InGreek}/b/",
            "RULE:(?=a)a/$1/",
            ",",
        ] {
            assert!(MappingRules::parse(text).is_err(), "{text}");
        }
        assert_eq!(
            MappingRules::parse("").expect("the default").name("CN=a").as_deref(),
            Some("CN=a")
        );
    }
}
