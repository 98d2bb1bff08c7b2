//! The value of `sasl.jaas.config`: `MODULE FLAG NAME=VALUE …;`, in the tokens that Kafka has Java's
//! `StreamTokenizer` make of it. A JAAS file has such entries in named sections.

use std::{collections::BTreeMap, iter::Peekable, str::Chars};

use thiserror::Error;

use crate::text::Secret;

/// Why a JAAS configuration cannot be read. No text quotes it, because it has passwords.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum JaasError {
    /// No login module, or no flag.
    #[error("it must begin with a login module and `required`")]
    Start,
    /// A malformed option.
    #[error("option {number} is not NAME=\"VALUE\"; in a properties file, write a quote in a value as \\\\\"")]
    Option {
        /// Which one, counted from 1.
        number: usize,
    },
    /// No semicolon.
    #[error("it must end with a semicolon; a value with a slash needs quotes")]
    End,
}

/// Why a JAAS file cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum JaasFileError {
    /// A section is not `NAME { … };`, or has the name of an earlier one.
    #[error("section {number} is not NAME {{ … }}; with a name of its own")]
    Section {
        /// Which one, counted from 1.
        number: usize,
    },
    /// An entry is malformed.
    #[error("an entry of section {number}: {source}")]
    Entry {
        /// Which section, counted from 1.
        number: usize,
        /// What is wrong with the entry.
        source: JaasError,
    },
}

/// One entry of a JAAS configuration.
#[derive(Debug)]
pub struct LoginModule {
    class: String,
    options: Vec<(String, Secret)>,
}

impl LoginModule {
    /// Whether the module is one of Kafka's. Any other is custom Java code that authenticates
    /// users.
    pub fn is_of_kafka(&self) -> bool {
        let name = self.class.rsplit('.').next().unwrap_or_default();
        // Libraries that shade Kafka's client put a prefix before its packages.
        let is_in_package = self.class == name || self.class.contains("org.apache.kafka.common.security.");
        is_in_package && ["PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule"].contains(&name)
            || self.is_kerberos()
    }

    /// Whether it is Java's module for Kerberos.
    pub fn is_kerberos(&self) -> bool {
        self.class == "com.sun.security.auth.module.Krb5LoginModule"
    }

    /// The names and passwords in the `user_NAME` options of Kafka's module for PLAIN. Kafka ignores such options of
    /// other modules.
    pub fn plain_users(&self) -> impl Iterator<Item = (&str, &Secret)> {
        let is_plain = self.is_of_kafka() && self.class.ends_with("PlainLoginModule");
        let options = self.options.iter().filter(move |_| is_plain);
        options.filter_map(|(name, password)| Some((name.strip_prefix("user_")?, password)))
    }

    /// The value of an option; the last one if it is there twice.
    pub fn option(&self, name: &str) -> Option<&str> {
        let found = self.options.iter().rfind(|(option, _)| option == name);
        found.map(|(_, value)| value.expose())
    }

    /// Whether the name of any option begins so.
    pub fn has_option_with_prefix(&self, prefix: &str) -> bool {
        self.options.iter().any(|(name, _)| name.starts_with(prefix))
    }
}

/// Reads all entries. Unlike in Kafka, a word may begin with a digit, and the last semicolon may be
/// missing after a quote or after an entry without options.
///
/// # Errors
/// [`JaasError`] if an entry is malformed.
pub fn read(text: &str) -> Result<Vec<LoginModule>, JaasError> {
    let tokens = Tokens(text.chars().peekable(), &[]);
    read_entries(tokens, text.trim_end().ends_with(['"', '\'']))
}

/// Reads the sections of a file that `java.security.auth.login.config` names, by their names.
///
/// # Errors
/// [`JaasFileError`] if a section or an entry is malformed.
pub fn read_sections(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, JaasFileError> {
    let mut tokens = Tokens(text.chars().peekable(), &['{', '}']);
    let mut sections = BTreeMap::new();
    while let Some(first) = tokens.find(|token| !matches!(token, Token::Semicolon)) {
        let number = sections.len() + 1;
        let (Token::Text(name), Some(Token::Brace('{'))) = (first, tokens.next()) else {
            return Err(JaasFileError::Section { number });
        };
        let mut is_closed = false;
        let inside = tokens.by_ref().take_while(|token| {
            is_closed = matches!(token, Token::Brace('}'));
            !is_closed
        });
        let modules = read_entries(inside.fuse(), false).map_err(|source| JaasFileError::Entry { number, source })?;
        if !is_closed || sections.insert(name, modules).is_some() {
            return Err(JaasFileError::Section { number });
        }
    }
    Ok(sections)
}

fn read_entries(mut tokens: impl Iterator<Item = Token>, ends_with_quote: bool) -> Result<Vec<LoginModule>, JaasError> {
    let mut modules = Vec::new();
    while let Some(first) = tokens.next() {
        let (Token::Text(class), Some(Token::Text(flag))) = (first, tokens.next()) else {
            return Err(JaasError::Start);
        };
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.to_ascii_lowercase().as_str()) {
            return Err(JaasError::Start);
        }
        let mut options = Vec::new();
        loop {
            let name = match tokens.next() {
                Some(Token::Semicolon) => break,
                Some(name) => name,
                None if options.is_empty() || ends_with_quote => break,
                None => return Err(JaasError::End),
            };
            let (Token::Text(name), Some(Token::Equals), Some(Token::Text(value))) =
                (name, tokens.next(), tokens.next())
            else {
                let number = options.len() + 1;
                return Err(JaasError::Option { number });
            };
            options.push((name, Secret::from(value.as_str())));
        }
        modules.push(LoginModule { class, options });
    }
    Ok(modules)
}

enum Token {
    /// A word, or what is between quotes.
    Text(String),
    Equals,
    Semicolon,
    Brace(char),
    /// A quote that its line does not close.
    Unclosed,
}

/// The text, and the braces that are tokens of their own. In a setting they are parts of words.
struct Tokens<'a>(Peekable<Chars<'a>>, &'static [char]);

impl Iterator for Tokens<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        loop {
            match self.0.next()? {
                '\0'..=' ' => {}
                '=' => return Some(Token::Equals),
                ';' => return Some(Token::Semicolon),
                brace if self.1.contains(&brace) => return Some(Token::Brace(brace)),
                quote @ ('"' | '\'') => return Some(self.quoted(quote).map_or(Token::Unclosed, Token::Text)),
                '/' if self.0.next_if_eq(&'*').is_some() => {
                    while self.0.next()? != '*' || self.0.next_if_eq(&'/').is_none() {}
                }
                // One slash begins a comment, too.
                '/' => while self.0.next_if(|c| !matches!(c, '\n' | '\r')).is_some() {},
                first => {
                    let mut word = String::from(first);
                    while let Some(c) = self
                        .0
                        .next_if(|c| !matches!(c, '\0'..=' ' | '=' | ';' | '"' | '\'' | '/') && !self.1.contains(c))
                    {
                        word.push(c);
                    }
                    return Some(Token::Text(word));
                }
            }
        }
    }
}

impl Tokens<'_> {
    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut text = String::new();
        loop {
            match self.0.next()? {
                c if c == quote => return Some(text),
                '\n' | '\r' => return None,
                '\\' => text.push(self.escaped()?),
                c => text.push(c),
            }
        }
    }

    /// The character that follows a backslash, with C's escapes.
    fn escaped(&mut self) -> Option<char> {
        Some(match self.0.next()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let mut code = first.to_digit(8)?;
                // At most \377.
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    if let Some(digit) = self.0.next_if(|c| c.is_digit(8)) {
                        code = code * 8 + digit.to_digit(8)?;
                    }
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_as_kafka_reads_them() {
        for (options, password) in [
            (r#"password="a b";"#, "a b"),
            ("password = 'a\"b' ;", "a\"b"),
            (r#"password="a\"b\\c\td\101\477\q";"#, "a\"b\\c\tdA'7q"),
            ("password=pä$$-1.x;", "pä$$-1.x"),
            (r#"username="password='x'" password="y;=//";"#, "y;=//"),
            (r#"old_password="x" password="y";"#, "y"),
            (r#"/* password="x" **/ password="y"; // password="z""#, "y"),
            (r#"password="x" password="y";"#, "y"),
        ] {
            let modules = read(&format!("PlainLoginModule REQUIRED {options}")).expect(options);
            assert_eq!(modules.len(), 1, "{options}");
            assert_eq!(modules[0].option("password"), Some(password), "{options}");
        }
    }

    #[test]
    fn a_file_has_sections_and_only_the_module_for_plain_has_users() {
        let text = "// Old { X required; };\nKafkaServer{PlainLoginModule required user_a=\"};\" /* user_b=\"x\" */;\n\
                    ScramLoginModule required user_c=\"x\";};\nClient { other.Module required; };";
        let sections = read_sections(text).expect("valid");
        assert_eq!(Vec::from_iter(sections.keys()), ["Client", "KafkaServer"]);
        let users = sections["KafkaServer"].iter().flat_map(LoginModule::plain_users);
        assert_eq!(Vec::from_iter(users), [("a", &Secret::from("};"))]);
        for wrong in ["A { M required;", "M required;", "A {}; A {};", "A { M required a=b };"] {
            read_sections(wrong).expect_err(wrong);
        }
    }

    #[test]
    fn what_kafka_refuses_is_refused() {
        assert!(read("M required").is_ok_and(|modules| modules.len() == 1));
        for (text, error) in [
            (r#"username="a" password="b";"#, JaasError::Start),
            ("M needed;", JaasError::Start),
            ("M required password=a/b;", JaasError::End),
            (
                r#"M required username="a" password="b;"#,
                JaasError::Option { number: 2 },
            ),
            (r#"M required password="b"c";"#, JaasError::Option { number: 2 }),
            ("M required password=;", JaasError::Option { number: 1 }),
        ] {
            assert_eq!(read(text).err(), Some(error), "{text}");
        }
    }
}
