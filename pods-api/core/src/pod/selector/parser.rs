//! The parser of label selectors.

use pods_api_wire::names::{is_label_value, is_qualified_name};

use super::{Operator, Requirement, SelectorError};

/// Limits of a selector. Each watch keeps its own selector, and compares it with every pod that changes.
const MAX_BYTES: usize = 8 * 1024;
const MAX_REQUIREMENTS: usize = 64;
const MAX_VALUES: usize = 256;

/// Parses the requirements of a selector.
pub(super) fn parse(text: &str) -> Result<Vec<Requirement>, SelectorError> {
    let mut parser = Parser { text, offset: 0, values: 0 };
    if text.len() > MAX_BYTES {
        return Err(parser.error(format!("longer than {MAX_BYTES} bytes")));
    }
    let mut requirements = Vec::new();
    if parser.is_at_end() {
        return Ok(requirements);
    }
    loop {
        requirements.push(parser.requirement()?);
        if requirements.len() > MAX_REQUIREMENTS {
            return Err(parser.error(format!("more than {MAX_REQUIREMENTS} requirements")));
        }
        if parser.is_at_end() {
            return Ok(requirements);
        }
        if !parser.take(",") {
            return Err(parser.error("expected `,` between requirements".into()));
        }
        if parser.is_at_end() {
            return Err(parser.error("expected a requirement after `,`".into()));
        }
    }
}

/// A position in the text of a selector.
struct Parser<'a> {
    text: &'a str,
    offset: usize,
    /// The number of values in all lists so far.
    values: usize,
}

impl<'a> Parser<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.offset..]
    }

    fn skip_blanks(&mut self) {
        self.offset = self.text.len() - self.rest().trim_ascii_start().len();
    }

    /// Skips blanks. Returns whether nothing follows.
    fn is_at_end(&mut self) -> bool {
        self.skip_blanks();
        self.rest().is_empty()
    }

    /// Skips blanks and then this token. Returns whether it was there.
    fn take(&mut self, token: &str) -> bool {
        self.skip_blanks();
        let found = self.rest().starts_with(token);
        if found {
            self.offset += token.len();
        }
        found
    }

    fn error(&self, reason: String) -> SelectorError {
        error_at(self.offset, reason)
    }

    /// Takes the characters before the next operator, bracket, comma or blank. Returns them with their
    /// offset.
    fn word(&mut self) -> (usize, &'a str) {
        self.skip_blanks();
        let start = self.offset;
        let rest = self.rest();
        let end = rest
            .find(|c: char| c.is_ascii_whitespace() || matches!(c, ',' | '=' | '!' | '(' | ')' | '<' | '>'))
            .unwrap_or(rest.len());
        self.offset += end;
        (start, &rest[..end])
    }

    fn requirement(&mut self) -> Result<Requirement, SelectorError> {
        let is_negated = self.take("!");
        let (start, key) = self.word();
        if !is_qualified_name(key) {
            return Err(error_at(start, format!("{key:?} is not a label key")));
        }
        let operator = if is_negated { Operator::DoesNotExist } else { self.operator()? };
        Ok(Requirement { key: key.into(), operator })
    }

    /// Parses what follows a key: an operator with its values, or nothing.
    fn operator(&mut self) -> Result<Operator, SelectorError> {
        if self.is_at_end() || self.rest().starts_with(',') {
            return Ok(Operator::Exists);
        }
        if self.take("==") || self.take("=") {
            return Ok(Operator::In(vec![self.value()?]));
        }
        if self.take("!=") {
            return Ok(Operator::NotIn(vec![self.value()?]));
        }
        if self.take(">") {
            return Ok(Operator::GreaterThan(self.bound()?));
        }
        if self.take("<") {
            return Ok(Operator::LessThan(self.bound()?));
        }
        match self.word() {
            (_, "in") => Ok(Operator::In(self.values()?)),
            (_, "notin") => Ok(Operator::NotIn(self.values()?)),
            (start, other) => {
                // An empty word means that an ASCII symbol such as `(` follows, so show that symbol.
                let found = if other.is_empty() { &self.rest()[..1] } else { other };
                Err(error_at(start, format!("found {found:?}, expected one of = == != in notin < >")))
            }
        }
    }

    fn value(&mut self) -> Result<Box<str>, SelectorError> {
        let (start, value) = self.word();
        if is_label_value(value) {
            return Ok(value.into());
        }
        Err(error_at(
            start,
            format!(
                "{value:?} is not a label value (at most 63 letters, digits, `-`, `_`, `.`, beginning and ending with a letter or digit)"
            ),
        ))
    }

    fn bound(&mut self) -> Result<i64, SelectorError> {
        let (start, word) = self.word();
        word.parse().map_err(|_| error_at(start, format!("{word:?} is not an integer")))
    }

    /// Parses a list such as `(a,b)`. Returns its values sorted, each once.
    fn values(&mut self) -> Result<Vec<Box<str>>, SelectorError> {
        if !self.take("(") {
            return Err(self.error("expected `(` and a list of values".into()));
        }
        let mut values = Vec::new();
        loop {
            values.push(self.value()?);
            self.values += 1;
            if self.values > MAX_VALUES {
                return Err(self.error(format!("more than {MAX_VALUES} values")));
            }
            if self.take(")") {
                values.sort_unstable();
                values.dedup();
                return Ok(values);
            }
            if !self.take(",") {
                return Err(self.error("expected `,` or `)` in the list of values".into()));
            }
        }
    }
}

fn error_at(offset: usize, reason: String) -> SelectorError {
    SelectorError { offset, reason }
}
