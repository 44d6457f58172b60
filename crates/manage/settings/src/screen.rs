//! Rejects a large document that is full of mistakes before the whole of it is parsed.
//!
//! The TOML parser needs about 50 bytes for each token and more for each error, so 8 MiB of garbage
//! would take gigabytes. The lexer needs no memory. It counts tokens, and finds the ends of
//! statements at which prefixes of doubling length are parsed.

use toml::de::DeTable;
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

use crate::problem::{Lines, Problems};
use crate::{limits, parse, shape};

/// Checks the token limits and the prefixes of a document.
pub(crate) fn check(text: &str) -> Result<(), Problems> {
    let prefixes = prefixes(text)?;
    for prefix in &prefixes {
        let lines = Lines::new(prefix);
        let (mut root, errors) = DeTable::parse_recoverable(prefix);
        if !errors.is_empty() {
            return Err(parse::syntax(&errors, &lines));
        }
        if root.get_ref().contains_key("version") {
            parse::version(root.get_ref(), &lines)?;
        }
        // A few problems prove nothing: the last table of a prefix may lack required keys.
        let unknown = shape::unknown_keys(&mut root, &lines);
        if unknown.len() >= limits::PROBLEMS_COUNTED {
            return Err(Problems::new(unknown));
        }
    }
    // The rest can be half of the document. This parse keeps only the first error.
    match prefixes.first().map(|_| DeTable::parse(text)) {
        Some(Err(error)) => Err(parse::syntax(&[error], &Lines::new(text))),
        _ => Ok(()),
    }
}

/// Prefixes that end between two statements, each with about twice as many tokens as the one before.
fn prefixes(text: &str) -> Result<Vec<&str>, Problems> {
    let refuse = |at: usize, reason: String| {
        let before = text.get(..at).unwrap_or_default();
        Problems::from(Lines::new(before).problem(at, "", reason))
    };
    let (mut prefixes, mut next_cut) = (Vec::new(), limits::FIRST_PREFIX_TOKENS);
    let (mut depth, mut statement_start, mut statement_tokens) = (0_usize, 0, 0);
    for (count, token) in Source::new(text).lex().enumerate() {
        statement_tokens += 1;
        if statement_tokens > limits::STATEMENT_TOKENS {
            let reason = "this value is too long, or a bracket is not closed";
            return Err(refuse(statement_start, reason.to_owned()));
        }
        if count == limits::DOCUMENT_TOKENS {
            let reason = format!(
                "the document has more than {count} TOML tokens; check that it is the right file"
            );
            return Err(refuse(0, reason));
        }
        match token.kind() {
            TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => depth += 1,
            TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket => {
                depth = depth.saturating_sub(1);
            }
            TokenKind::Newline if depth == 0 => {
                (statement_start, statement_tokens) = (token.span().end(), 0);
                if count >= next_cut {
                    prefixes.extend(text.get(..statement_start));
                    next_cut = count * 2;
                }
            }
            _ => {}
        }
    }
    Ok(prefixes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_counted_only_in_a_prefix() {
        let unknown = (0..200_000).map(|n| format!("key{n} = 1\n")).collect();
        for mistakes in ["=\n".repeat(1_000_000), unknown] {
            let text = format!("version = 1\n{mistakes}");
            let problems = crate::parse(text.as_bytes()).unwrap_err();
            assert_eq!(problems.list.len(), limits::PROBLEMS);
            assert!(problems.more < limits::FIRST_PREFIX_TOKENS, "{problems}");
        }
    }

    #[test]
    fn mistakes_after_the_last_prefix_are_not_collected() {
        let text = format!(
            "version = 1\n{}{}",
            "\n".repeat(limits::FIRST_PREFIX_TOKENS),
            "=\n".repeat(1000)
        );
        let problems = check(&text).unwrap_err();
        assert_eq!((problems.list.len(), problems.more), (1, 0));
    }

    #[test]
    fn token_limits_are_enforced() {
        let list = format!(
            "version = 1\na = [{}]",
            "1,".repeat(limits::STATEMENT_TOKENS)
        );
        let refused = check(&list).unwrap_err().to_string();
        assert!(refused.starts_with("line 2, column 1: this value is too long"));
        let refused = check(&"\n".repeat(limits::DOCUMENT_TOKENS)).unwrap_err();
        assert!(refused.to_string().contains("more than"), "{refused}");
    }

    #[test]
    fn a_large_valid_document_passes_wherever_it_is_cut() {
        let device = |n| format!("[[iscsi.device]]\nname = \"d{n}\"\nkind = \"ram\"\nsize = 512\n");
        let devices: String = (0..800).map(device).collect();
        for padding in (0..24).step_by(4) {
            let text = format!("version = 1\n{}{devices}", "\n".repeat(padding));
            assert_eq!(prefixes(&text).unwrap().len(), 1);
            assert_eq!(check(&text), Ok(()));
        }
    }
}
