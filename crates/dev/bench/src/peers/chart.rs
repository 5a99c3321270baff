//! Draws the servers' CPU time per operation as an SVG bar chart.

use crate::reference::measure::{Measurement, Operation, Run};
use crate::reference::table;
use std::fmt::Write as _;

// Dimensions in pixels.
const WIDTH: usize = 800;
const MARGIN: usize = 16;
const ROW_HEIGHT: usize = 22;
const BAR_HEIGHT: usize = 15;
const BAR_START: f64 = 270.0;
const LONGEST_BAR: f64 = 440.0;

/// Fill colors for the server's and the database's share of a bar.
const HEARTH_COLORS: [&str; 2] = ["#c2410c", "#fdba74"];
const PEER_COLORS: [&str; 2] = ["#64748b", "#cbd5e1"];

/// Renders one group of bars per operation, each scaled to its longest, with `notes` below them.
///
/// The background is opaque, so that the chart is legible on light and dark pages.
pub(super) fn render(runs: &[Run], notes: &[&str]) -> String {
    let mut chart = Chart::default();
    let title = "CPU time per operation (lower is better; the lighter part of a bar is PostgreSQL)";
    chart.write_line(title, "");

    let mut groups: Vec<Vec<&Measurement>> = table::by_operation(runs).collect();
    // The office measures nothing but the login.
    if groups.len() > 1 {
        let main = [Operation::Reconnect, Operation::Message, Operation::RoomMessage];
        groups.retain(|results| main.contains(&results[0].operation));
    }
    for results in groups {
        chart.baseline += ROW_HEIGHT / 2;
        chart.write_line(results[0].operation.name(), " font-weight='bold'");
        let longest = results
            .iter()
            .map(|result| result.total_cpu_millis())
            .fold(0.0, f64::max);
        for (run, result) in runs.iter().zip(results) {
            chart.write_bar(run, result, LONGEST_BAR / longest);
        }
    }

    chart.baseline += ROW_HEIGHT / 2;
    for note in notes {
        chart.write_line(note, " font-size='11' fill='#475569'");
    }
    let height = chart.baseline + MARGIN;
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' viewBox='0 0 {WIDTH} {height}' \
         role='img' font-family='sans-serif' font-size='13' fill='#0f172a'>\n<title>{title}</title>\n\
         <rect width='100%' height='100%' rx='6' fill='#fff'/>\n{}</svg>\n",
        chart.elements
    )
}

/// SVG elements, laid out in rows from the top.
#[derive(Default)]
struct Chart {
    elements: String,
    /// Vertical position of the last row's text.
    baseline: usize,
}

impl Chart {
    fn write_line(&mut self, text: &str, attributes: &str) {
        self.baseline += ROW_HEIGHT;
        let text = text.replace('&', "&amp;").replace('<', "&lt;");
        let y = self.baseline;
        let _ = writeln!(self.elements, "<text x='{MARGIN}' y='{y}'{attributes}>{text}</text>");
    }

    fn write_bar(&mut self, run: &Run, result: &Measurement, pixels_per_milli: f64) {
        let server = &run.server;
        self.write_line(
            &format!("{} {}, {}", server.product, server.version, server.storage),
            "",
        );

        let y = self.baseline;
        let top = y + 3 - BAR_HEIGHT;
        let colors = if server.product == "Hearth" {
            HEARTH_COLORS
        } else {
            PEER_COLORS
        };
        let mut x = BAR_START;
        for (cpu, color) in [Some(result.server_cpu), result.database_cpu]
            .into_iter()
            .flatten()
            .zip(colors)
        {
            let width = result.millis_each(cpu) * pixels_per_milli;
            let _ = writeln!(
                self.elements,
                "<rect x='{x:.1}' y='{top}' width='{width:.1}' height='{BAR_HEIGHT}' fill='{color}'/>"
            );
            x += width;
        }
        let total = result.total_cpu_millis();
        let _ = writeln!(self.elements, "<text x='{x:.1}' dx='6' y='{y}'>{total:.2} ms</text>");
    }
}
