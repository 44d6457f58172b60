//! Splits command lines into words, and quotes words for shells.

/// Whether a character has no special meaning in a POSIX shell, zsh or fish.
pub fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_./:@+-".contains(c)
}

/// Quotes text as one word of a POSIX shell.
pub fn posix(text: &str) -> String {
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// Quotes text as a PowerShell string. PowerShell also ends a string at the typographic quotes U+2018 to U+201B.
pub fn powershell(text: &str) -> String {
    let mut quoted = String::from('\'');
    for c in text.chars() {
        if matches!(c, '\'' | '\u{2018}'..='\u{201b}') {
            quoted.push(c);
        }
        quoted.push(c);
    }
    quoted + "'"
}

/// Splits a line, which may be unfinished, into words and removes their quoting. Nothing is expanded.
pub fn words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match (c, quote) {
            (_, Some(open)) if c == open => quote = None,
            ('\\', None | Some('"')) => {
                if let Some(escaped) = chars.next().filter(|next| *next != '\n') {
                    word.get_or_insert_default().push(escaped);
                }
            }
            ('\'' | '"', None) => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (_, None) if c.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_stays_one_word() {
        for text in [
            "plain",
            "",
            "a b",
            "it's",
            "$(x); \"y\" \\",
            "[fd00::1]:3260",
        ] {
            assert_eq!(words(&format!("echo {}", posix(text))), ["echo", text]);
        }
        assert_eq!(posix("$x"), "'$x'");
        assert_eq!(powershell("a'b\u{2019}$c"), "'a''b\u{2019}\u{2019}$c'");
    }

    #[test]
    fn unfinished_lines_are_split() {
        assert_eq!(words("a  b\\ c \\\n \"d e"), ["a", "b c", "d e"]);
    }
}
