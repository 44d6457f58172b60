//! Constants of the crates' `limits.rs`: what their comments say and what their expressions come to.

use std::time::Duration;

use super::Source;

/// One constant.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Constant {
    /// The crate it is of.
    pub(super) of: String,
    pub(super) name: String,
    /// Its comment as one line, without the brackets of links.
    pub(super) text: String,
    expression: String,
}

/// Those of some crates, in the order of their files.
pub(super) struct Constants(Vec<Constant>);

/// What a constant is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Value {
    Count(u128),
    Time(Duration),
}

impl Constants {
    /// Reads `crates/san/NAME/src/limits.rs` of each.
    pub(super) fn read(sources: &[Source], crates: &[&str]) -> Self {
        let mut all = Vec::new();
        for of in crates {
            let path = format!("crates/san/{}/src/limits.rs", of.replace('_', "-"));
            for source in sources.iter().filter(|source| source.path == path) {
                constants(of, &source.text, &mut all);
            }
        }
        Self(all)
    }

    /// Those of one crate.
    pub(super) fn of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Constant> {
        self.0.iter().filter(move |constant| constant.of == name)
    }

    /// A value with its unit as a person writes it; its expression where that is beyond us.
    pub(super) fn value(&self, constant: &Constant) -> String {
        match self.worth(&constant.of, &constant.expression) {
            Some(Value::Time(time)) if time.subsec_micros() % 1000 != 0 => {
                format!("{} µs", time.as_micros())
            }
            Some(Value::Time(time)) if time.subsec_millis() == 0 => {
                format!("{} s", time.as_secs())
            }
            Some(Value::Time(time)) => format!("{} ms", time.as_millis()),
            Some(Value::Count(count)) if constant.name.ends_with("_SECONDS") => {
                format!("{count} s")
            }
            Some(Value::Count(count)) if constant.is_of_bytes() => bytes(count),
            Some(Value::Count(count)) => count.to_string(),
            None => format!("`{}`", constant.expression),
        }
    }

    fn worth(&self, of: &str, expression: &str) -> Option<Value> {
        if let Some(constant) = self.find(of, expression) {
            return self.worth(&constant.of, &constant.expression);
        }
        let Some(time) = expression.strip_prefix("Duration::from_") else {
            return self.count(of, expression).map(Value::Count);
        };
        let (unit, number) = time.strip_suffix(')')?.split_once('(')?;
        let number = u64::try_from(self.count(of, number)?).ok()?;
        let time = match unit {
            "mins" => Duration::from_secs(number.checked_mul(60)?),
            "secs" => Duration::from_secs(number),
            "micros" => Duration::from_micros(number),
            "millis" => Duration::from_millis(number),
            _ => return None,
        };
        Some(Value::Time(time))
    }

    fn count(&self, of: &str, expression: &str) -> Option<u128> {
        let mut words = words(expression);
        words.reverse();
        let mut sum = Sum {
            constants: self,
            of,
            words,
        };
        let count = sum.shifted()?;
        sum.words.is_empty().then_some(count)
    }

    /// The constant that a path names, as seen from a crate.
    fn find<'a>(&'a self, of: &'a str, path: &'a str) -> Option<&'a Constant> {
        let (place, name) = path.rsplit_once("::").unwrap_or(("", path));
        let of = place.strip_suffix("::limits").unwrap_or(of);
        let is_it = |constant: &&Constant| constant.of == of && constant.name == name;
        self.0.iter().find(is_it)
    }
}

impl Constant {
    /// Whether it counts bytes: its name or the first sentence about it says so.
    fn is_of_bytes(&self) -> bool {
        let first = self.text.split(['.', ':', ';']).next().unwrap_or_default();
        self.name.contains("BYTES") || first.contains("ytes")
    }
}

/// The whole number of the largest unit.
fn bytes(count: u128) -> String {
    let units = ["EiB", "PiB", "TiB", "GiB", "MiB", "KiB"];
    for (step, unit) in units.iter().enumerate() {
        let size = 1_u128 << (60 - 10 * step);
        if count >= size && count.is_multiple_of(size) {
            return format!("{} {unit}", count / size);
        }
    }
    format!("{count} bytes")
}

fn constants(of: &str, text: &str, found: &mut Vec<Constant>) {
    let mut comment = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(words) = line.strip_prefix("///") {
            comment.push(words.trim());
            continue;
        }
        let declared = line.split_once("const ").filter(|(before, after)| {
            (before.is_empty() || before.starts_with("pub")) && !after.starts_with('_')
        });
        if let Some((name, _)) = declared.and_then(|(_, rest)| rest.split_once(':')) {
            let mut whole = line.to_owned();
            while !whole.ends_with(';') {
                let Some(more) = lines.next() else { break };
                whole.push_str(more.trim());
            }
            let expression = whole
                .split_once(" =")
                .map_or("", |(_, expression)| expression);
            found.push(Constant {
                of: of.to_owned(),
                name: name.to_owned(),
                text: comment.join(" ").replace("[`", "`").replace("`]", "`"),
                expression: expression.trim().trim_end_matches(';').to_owned(),
            });
        }
        if !line.starts_with('#') {
            comment.clear();
        }
    }
}

/// Paths, numbers and signs.
fn words(expression: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut rest = expression.trim_start();
    while let Some(first) = rest.chars().next() {
        let is_word = |letter: char| letter.is_alphanumeric() || letter == '_' || letter == ':';
        let end = if is_word(first) {
            rest.find(|letter| !is_word(letter)).unwrap_or(rest.len())
        } else if rest.starts_with("<<") {
            2
        } else {
            first.len_utf8()
        };
        let (word, after) = rest.split_at(end);
        found.push(word);
        rest = after.trim_start();
    }
    found
}

/// Reads an expression of whole numbers, with Rust's order of its signs.
struct Sum<'a> {
    constants: &'a Constants,
    of: &'a str,
    /// The next one last.
    words: Vec<&'a str>,
}

impl Sum<'_> {
    fn take(&mut self, wanted: &str) -> bool {
        let found = self.words.last() == Some(&wanted);
        if found {
            self.words.pop();
        }
        found
    }

    fn shifted(&mut self) -> Option<u128> {
        let mut value = self.added()?;
        while self.take("<<") {
            value = value.checked_mul(1_u128.checked_shl(self.added()?.try_into().ok()?)?)?;
        }
        Some(value)
    }

    fn added(&mut self) -> Option<u128> {
        let mut value = self.multiplied()?;
        loop {
            if self.take("+") {
                value = value.checked_add(self.multiplied()?)?;
            } else if self.take("-") {
                value = value.checked_sub(self.multiplied()?)?;
            } else {
                return Some(value);
            }
        }
    }

    fn multiplied(&mut self) -> Option<u128> {
        let mut value = self.single()?;
        loop {
            if self.take("*") {
                value = value.checked_mul(self.single()?)?;
            } else if self.take("/") {
                value = value.checked_div(self.single()?)?;
            } else {
                return Some(value);
            }
        }
    }

    fn single(&mut self) -> Option<u128> {
        let value = if self.take("(") {
            let inside = self.shifted()?;
            self.take(")").then_some(inside)?
        } else {
            let word = self.words.pop()?;
            if word.starts_with(|letter: char| letter.is_ascii_digit()) {
                number(word)?
            } else {
                let constant = self.constants.find(self.of, word)?;
                self.constants.count(&constant.of, &constant.expression)?
            }
        };
        while self.take("as") {
            self.words.pop()?;
        }
        Some(value)
    }
}

fn number(word: &str) -> Option<u128> {
    let digits = word.replace('_', "");
    match digits.strip_prefix("0x") {
        Some(hexadecimal) => u128::from_str_radix(hexadecimal, 16).ok(),
        None => digits.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Vec<String> {
        let source = |name: &str, text: &str| Source {
            path: format!("crates/san/{name}/src/limits.rs"),
            text: text.to_owned(),
        };
        let sources = [
            source("one", text),
            source(
                "two",
                "/// Bytes.\npub const SHARED: usize = 0x0000_0200;\n",
            ),
        ];
        let constants = Constants::read(&sources, &["one", "two"]);
        constants
            .of("one")
            .map(|constant| format!("{} {}", constant.name, constants.value(constant)))
            .collect()
    }

    #[test]
    fn expressions_come_to_what_rust_makes_of_them() {
        let text = "
/// Bytes of one, of [`OTHER`]:
/// or two.
pub const A: u64 = (1 << 63) - (1 << 20);
/// Characters.
pub const B: usize = 2 * two::limits::SHARED as usize + 1;
pub const C_BYTES: usize = 4 + 4 << 10;
pub const D: Duration = Duration::from_millis(1500);
pub const E: Duration = D;
pub const F_SECONDS: u64 =
    1_000 / 3;
pub const G: usize = size_of::<u8>();
const _: () = assert!(A > B);
";
        let wanted = [
            "A 8796093022207 MiB",
            "B 1025",
            "C_BYTES 8 KiB",
            "D 1500 ms",
            "E 1500 ms",
            "F_SECONDS 333 s",
            "G `size_of::<u8>()`",
        ];
        assert_eq!(values(text), wanted);
    }

    #[test]
    fn comments_become_one_line() {
        let mut found = Vec::new();
        constants(
            "one",
            "/// First.\n\n/// See [`x`]\n/// too.\npub const A: u8 = 1;\npub const B: u8 = 1;\n",
            &mut found,
        );
        assert_eq!(found[0].text, "See `x` too.");
        assert_eq!(found[1].text, "");
    }
}
