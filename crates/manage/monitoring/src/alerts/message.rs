//! Formats a message for each type of destination. Event text may come from outsiders, and never becomes markup.

use events::Severity;
use serde_json::{Value, json};

use super::problems::{Notification, ProblemState};

/// Size of a subject or title, in bytes.
const TITLE_BYTES: usize = 250;
/// Size of a text for Slack, Teams and ntfy, in bytes. An ntfy message holds 4,096 bytes, a Teams request 28 KB.
const TEXT_BYTES: usize = 3000;
/// Discord accepts 2,000 characters.
const DISCORD_BYTES: usize = 2000;
/// Discord's message flag that turns link previews off.
const SUPPRESS_EMBEDS: u32 = 1 << 2;
/// RFC 5424 asks receivers to accept this size.
const SYSLOG_BYTES: usize = 2048;
/// The syslog facility `daemon`.
const FACILITY: u8 = 3;
const CUT: &str = " … (see sanctum event list)";

#[derive(Debug)]
pub(super) struct Message {
    /// The sending host.
    pub(super) host: String,
    pub(super) events: Vec<Notification>,
    /// Further events that are only counted.
    pub(super) more: usize,
}

fn cut(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max - CUT.len()));
        text.push_str(CUT);
    }
    text
}

impl Notification {
    /// The message, the cause and the next step.
    fn lines(&self) -> Vec<String> {
        let event = &self.event;
        let details = [("Cause", &event.cause), ("Next step", &event.next_step)].into_iter();
        let details =
            details.filter_map(|(label, text)| Some(format!("{label}: {}", text.as_ref()?)));
        [event.message.clone()].into_iter().chain(details).collect()
    }
}

impl Message {
    /// The part of the message that a destination does not have yet.
    pub(super) fn lacking(&self, destination: u64) -> Self {
        let events = self
            .events
            .iter()
            .filter(|each| !each.skip.contains(&destination));
        Self {
            host: self.host.clone(),
            events: events.cloned().collect(),
            more: self.more,
        }
    }

    fn worst(&self) -> Option<&Notification> {
        self.events
            .iter()
            .max_by_key(|each| (each.event.severity, each.state.is_some()))
    }

    fn severity(&self) -> Severity {
        self.worst()
            .map_or(Severity::Warning, |worst| worst.event.severity)
    }

    fn overflow(&self) -> Option<String> {
        (self.more > 0).then(|| format!("{} more events; see `sanctum event list`", self.more))
    }

    pub(super) fn subject(&self) -> String {
        let Some(Notification {
            event, state, host, ..
        }) = self.worst()
        else {
            return format!("[{}] {}", self.host, self.overflow().unwrap_or_default());
        };
        let host = host.as_ref().unwrap_or(&self.host);
        match state {
            Some(ProblemState::Resolved) => format!("[{host}] {}", event.message),
            _ => format!("[{host}] {}: {}", event.severity, event.message),
        }
    }

    pub(super) fn text(&self) -> String {
        let paragraph = |each: &Notification| {
            let event = &each.event;
            let other_host = each.host.as_ref().filter(|host| **host != self.host);
            let on = other_host
                .map(|host| format!(" on {host}"))
                .unwrap_or_default();
            format!(
                "{:.0}  {}  {}{on}\n{}\n",
                event.time,
                event.severity,
                event.subject,
                each.lines().join("\n")
            )
        };
        Vec::from_iter(self.events.iter().map(paragraph).chain(self.overflow())).join("\n")
    }

    fn title(&self) -> String {
        cut(self.subject(), TITLE_BYTES)
    }

    /// Text for a service without titles. Only several events get a summary line.
    fn chat_text(&self) -> String {
        match self.events.as_slice() {
            [only] if self.more == 0 => {
                let details = only.lines().into_iter().skip(1);
                Vec::from_iter([self.subject()].into_iter().chain(details)).join("\n")
            }
            _ => format!("{}\n\n{}", self.title(), self.text()),
        }
    }

    pub(super) fn generic(&self) -> Value {
        json!({ "host": self.host, "text": self.subject(), "events": self.events, "more": self.more })
    }

    pub(super) fn slack(&self) -> Value {
        let text = cut(self.chat_text(), TEXT_BYTES);
        // Mentions and links are written in angle brackets.
        let text = text
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;");
        json!({ "text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false })
    }

    pub(super) fn discord(&self) -> Value {
        let mut content = String::new();
        for c in self.chat_text().chars() {
            if "\\*_~`|<>[]#".contains(c) || (c == '-' && content.ends_with('\n')) {
                content.push('\\');
            }
            content.push(c);
        }
        json!({ "content": cut(content, DISCORD_BYTES), "allowed_mentions": { "parse": [] }, "flags": SUPPRESS_EMBEDS })
    }

    pub(super) fn teams(&self) -> Value {
        let color = match self.severity() {
            Severity::Info => "good",
            Severity::Warning => "warning",
            Severity::Error | Severity::Critical => "attention",
        };
        // Unlike a TextBlock, a TextRun is not parsed as Markdown.
        let title =
            json!({ "type": "TextRun", "text": self.title(), "weight": "bolder", "color": color });
        let text = cut(self.text(), TEXT_BYTES);
        let lines = text.lines().filter(|line| !line.is_empty());
        let runs = [title]
            .into_iter()
            .chain(lines.map(|line| json!({ "type": "TextRun", "text": line })));
        let card = json!({
            "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
            "type": "AdaptiveCard",
            "version": "1.2",
            "msteams": { "width": "Full" },
            "body": Vec::from_iter(runs.map(|run| json!({ "type": "RichTextBlock", "inlines": [run] }))),
        });
        let attachment = json!({ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card });
        json!({ "type": "message", "attachments": [attachment] })
    }

    pub(super) fn ntfy(&self, topic: &str) -> Value {
        let priority = match self.severity() {
            Severity::Info | Severity::Warning => 3,
            Severity::Error => 4,
            Severity::Critical => 5,
        };
        json!({ "topic": topic, "title": self.title(), "message": cut(self.text(), TEXT_BYTES), "priority": priority })
    }

    /// One RFC 5424 message for each event. The event code is the MSGID.
    pub(super) fn syslog(&self) -> Vec<String> {
        let overflow = self.overflow().map(|text| {
            super::problems::event(Severity::Warning, "events-omitted", "events", &text)
        });
        let overflow = overflow.map(Notification::from);
        let line = |each: &Notification| {
            let event = &each.event;
            let level = match event.severity {
                Severity::Critical => 2,
                Severity::Error => 3,
                Severity::Warning => 4,
                Severity::Info => 6,
            };
            let host = each.host.as_ref().unwrap_or(&self.host);
            let header = format!(
                "<{}>1 {:.3} {host} sanctum - {:.32} -",
                8 * FACILITY + level,
                event.time,
                event.code
            );
            cut(
                format!("{header} {}: {}", event.subject, each.lines().join(" | ")),
                SYSLOG_BYTES,
            )
        };
        self.events.iter().chain(&overflow).map(line).collect()
    }
}

/// Splits the URL of an ntfy topic into the server's root URL, which takes JSON, and the topic.
pub(super) fn ntfy_topic(url: &str) -> Result<(String, &str), &'static str> {
    let (path, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    let (root, topic) = path
        .trim_end_matches('/')
        .rsplit_once('/')
        .unwrap_or_default();
    let is_topic = (1..=64).contains(&topic.len())
        && topic
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    match is_topic && root.contains("://") {
        true => Ok((format!("{root}/{query}"), topic)),
        false => Err("an ntfy URL must end in a topic of 1 to 64 letters, digits, \"-\" and \"_\""),
    }
}
