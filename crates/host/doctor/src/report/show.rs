//! Tables and plots as HTML: plots are drawn as SVG inside the page.

use std::fmt::Write as _;

use super::html::{class, escape};
use crate::show::{Plot, Series, Show, Table};

/// Size of a plot's drawing, without its labels.
const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 120.0;
/// Colours that the style sheet has for series.
const COLOURS: usize = 6;
/// Figures of one series that are drawn; of more, one of several.
const POINTS_MAX: usize = 300;

pub(super) fn render(out: &mut String, show: &Show) {
    match show {
        Show::Table(table) => draw_table(out, table),
        Show::Plot(plot) => draw_plot(out, plot),
    }
}

fn draw_table(out: &mut String, table: &Table) {
    out.push_str("<div class=\"wide\"><table class=\"grid\">");
    if !table.title.is_empty() {
        let _ = write!(out, "<caption>{}</caption>", escape(&table.title));
    }
    out.push_str("<tr>");
    for name in &table.head {
        let _ = write!(out, "<th>{}</th>", escape(name));
    }
    out.push_str("</tr>\n");
    for row in &table.rows {
        out.push_str("<tr>");
        for cell in row {
            let text = escape(&cell.text);
            let _ = match cell.verdict {
                Some(verdict) => write!(out, "<td class=\"{}\"><b>{text}</b></td>", class(verdict)),
                None => write!(out, "<td>{text}</td>"),
            };
        }
        out.push_str("</tr>\n");
    }
    out.push_str("</table></div>\n");
}

/// A number as short as it can be told.
fn short(figure: f64) -> String {
    let text = match figure {
        _ if figure >= 100.0 => format!("{figure:.0}"),
        _ if figure >= 10.0 => format!("{figure:.1}"),
        _ => format!("{figure:.2}"),
    };
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    } else {
        text
    }
}

/// The middle of the figures, and the one that 99 of 100 do not pass.
fn spread(series: &Series) -> Option<(f64, f64)> {
    let mut figures: Vec<f64> = series.figures.iter().flatten().copied().collect();
    figures.sort_by(f64::total_cmp);
    let middle = figures.get(figures.len() / 2)?;
    let high = figures.get((figures.len() * 99).div_ceil(100).saturating_sub(1))?;
    Some((*middle, *high))
}

fn draw_plot(out: &mut String, plot: &Plot) {
    let all = plot.series.iter().flat_map(|series| &series.figures);
    let most = all.flatten().copied().fold(0.0, f64::max);
    if most <= 0.0 {
        return;
    }
    let unit = escape(&plot.unit);
    let _ = writeln!(
        out,
        "<figure><figcaption>{}</figcaption>\n<svg viewBox=\"0 0 {} {}\" role=\"img\">",
        escape(&plot.title),
        WIDTH + 70.0,
        HEIGHT + 16.0
    );
    for part in [0.0, 0.5, 1.0] {
        let y = 8.0 + HEIGHT * (1.0 - part);
        let _ = writeln!(
            out,
            "<line x1=\"0\" x2=\"{WIDTH}\" y1=\"{y}\" y2=\"{y}\"/><text x=\"{}\" \
             y=\"{}\">{} {unit}</text>",
            WIDTH + 6.0,
            y + 4.0,
            short(most * part)
        );
    }
    for (number, series) in plot.series.iter().enumerate() {
        draw_series(out, series, number, most);
    }
    out.push_str("</svg>\n<ul class=\"key\">");
    for (number, series) in plot.series.iter().enumerate() {
        let told = spread(series).map_or_else(
            || "no replies".to_owned(),
            |(middle, high)| {
                let (middle, high) = (short(middle), short(high));
                format!("median {middle} {unit}, 99th percentile {high} {unit}")
            },
        );
        let _ = write!(
            out,
            "<li class=\"s{}\"><b>●</b> {}: {told}</li>",
            number % COLOURS,
            escape(&series.name)
        );
    }
    out.push_str("</ul></figure>\n");
}

#[expect(clippy::cast_precision_loss, reason = "places in a drawing")]
fn draw_series(out: &mut String, series: &Series, number: usize, most: f64) {
    let step = series.figures.len().div_ceil(POINTS_MAX).max(1);
    let count = series.figures.len().max(2) - 1;
    let _ = write!(out, "<g class=\"s{}\">", number % COLOURS);
    for (place, figure) in series.figures.iter().enumerate().step_by(step) {
        let x = 4.0 + (WIDTH - 8.0) * place as f64 / count as f64;
        // What is missing stands as a cross at the top.
        let _ = match figure {
            Some(figure) => {
                let y = 8.0 + HEIGHT * (1.0 - figure / most);
                write!(out, "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"2\"/>")
            }
            None => write!(out, "<text x=\"{x:.1}\" y=\"12\">×</text>"),
        };
    }
    out.push_str("</g>\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_short_and_spread_is_told() {
        assert_eq!(
            [0.0, 0.5, 1.25, 31.04, 1234.5].map(short),
            ["0", "0.5", "1.25", "31", "1234"]
        );
        let series = Series {
            name: String::new(),
            figures: (1..=100).map(|figure| Some(f64::from(figure))).collect(),
        };
        assert_eq!(spread(&series), Some((51.0, 99.0)));
        assert_eq!(spread(&Series::default()), None);
    }

    #[test]
    fn what_is_lost_is_drawn_and_text_is_escaped() {
        let plot = Show::Plot(Plot {
            title: "a<b".to_owned(),
            unit: "ms".to_owned(),
            series: vec![Series {
                name: "x&y".to_owned(),
                figures: vec![Some(1.0), None, Some(2.0)],
            }],
        });
        let mut out = String::new();
        render(&mut out, &plot);
        assert!(out.contains("a&lt;b") && out.contains("x&amp;y") && out.contains('×'));
        assert_eq!(out.matches("<circle").count(), 2);
    }
}
