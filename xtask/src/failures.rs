//! Keeps which cases failed and why, to be told again at the end of a run: of an hour's output the end is what is read.

use crate::count::without_colour;

/// Cases that are kept of one rung.
const CASES_MAX: usize = 5;
/// Lines that are kept of why a case failed.
const LINES_MAX: usize = 6;
/// Letters that are kept of a line.
const LETTERS_MAX: usize = 300;

/// Whose report is being read.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Reading {
    #[default]
    Nothing,
    /// A Python traceback: its last lines say most.
    Traceback,
    /// What a Rust test has printed, up to its panic.
    Output,
    /// A panic: its first lines say most.
    Panic,
}

/// The failures in what nextest or `tests/run.py` prints.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    /// The line with the verdict of each, and lines that say why.
    cases: Vec<(String, Vec<String>)>,
    reading: Reading,
}

impl Failures {
    /// Looks at a line.
    pub(crate) fn line(&mut self, line: &str) {
        let plain = without_colour(line);
        let text: String = plain.trim().chars().take(LETTERS_MAX).collect();
        if plain.starts_with("failed ") {
            return self.begin(text, Reading::Traceback);
        }
        if text.starts_with("FAIL [") {
            return self.begin(text, Reading::Output);
        }
        let Some((_, why)) = self.cases.last_mut() else {
            return;
        };
        match self.reading {
            Reading::Traceback => {
                // The exception stands further left than its frames; the service's log follows it.
                if !plain.starts_with("     ") && !text.starts_with("Traceback") {
                    self.reading = Reading::Nothing;
                }
                if !text.chars().all(|letter| "^~".contains(letter)) {
                    why.push(text);
                }
                why.drain(..why.len().saturating_sub(LINES_MAX));
            }
            Reading::Output if text.contains(" panicked at ") => {
                why.push(text);
                self.reading = Reading::Panic;
            }
            Reading::Panic if text.is_empty() || why.len() == LINES_MAX => {
                self.reading = Reading::Nothing;
            }
            Reading::Panic => why.push(text),
            Reading::Output | Reading::Nothing => {}
        }
    }

    fn begin(&mut self, verdict: String, reading: Reading) {
        // nextest names each once more in its summary.
        let is_known = self.cases.iter().any(|(known, _)| *known == verdict);
        self.reading = Reading::Nothing;
        if !is_known && self.cases.len() < CASES_MAX {
            self.cases.push((verdict, Vec::new()));
            self.reading = reading;
        }
    }

    /// Some lines for each case; nothing where none failed.
    pub(crate) fn told(&self, rung: &str) -> String {
        let mut text = String::new();
        for (verdict, why) in &self.cases {
            text.push_str(&format!("{rung}: {verdict}\n"));
            for line in why {
                text.push_str(&format!("    {line}\n"));
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(output: &str) -> String {
        let mut failures = Failures::default();
        output.lines().for_each(|line| failures.line(line));
        failures.told("rung")
    }

    #[test]
    fn a_python_case_is_told_with_its_exception_and_without_the_log() {
        let output = "\
passed     0.10 s  wire.a::one
failed     0.20 s  wire.a::two
    Traceback (most recent call last):
      File \"a.py\", line 3, in two
        expect(False, \"no\")
        ^^^^^^^^^^^^^^^^^^^
    AssertionError: no
    INFO a login
1 passed, 1 failed, 0 skipped";
        let wanted = "\
rung: failed     0.20 s  wire.a::two
    Traceback (most recent call last):
    File \"a.py\", line 3, in two
    expect(False, \"no\")
    AssertionError: no
";
        assert_eq!(told(output), wanted);
    }

    #[test]
    fn a_rust_test_is_told_once_with_its_first_panic() {
        let output = "
        FAIL [   0.3s] (1/2) disk one
  stderr ───
    thread 'one' (7) panicked at a.rs:1:1:
    Locked

    thread 'one' (7) panicked at a.rs:2:1:
        PASS [   0.1s] (2/2) disk two
        FAIL [   0.3s] (1/2) disk one";
        let wanted = "\
rung: FAIL [   0.3s] (1/2) disk one
    thread 'one' (7) panicked at a.rs:1:1:
    Locked
";
        assert_eq!(told(output), wanted);
    }

    #[test]
    fn much_that_fails_is_told_in_few_lines() {
        let frames = "      a frame\n".repeat(50);
        let case = |number| format!("failed  {number}\n{frames}    Error\n");
        let output = (0..50).map(case).collect::<Vec<_>>().concat();
        assert_eq!(told(&output).lines().count(), CASES_MAX * (1 + LINES_MAX));
        assert_eq!(told("passed  one\n1 passed, 0 failed, 0 skipped"), "");
    }
}
