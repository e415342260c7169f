//! The report as a self-contained HTML page, with a table and a timeline.

use super::{
    ApplicationReport, FaultReport, TimeBucket, WhatIfReport,
    text_report::{budget, counted, heading, note, row, shortfalls, span, summary},
    time_bucket::BUCKETS,
};
use std::fmt::{self, Write as _};

/// Widths of the timeline: whole, column of names, and time.
const WIDTH: f64 = 1_160.0;
const NAMES: f64 = 250.0;
const TIME: f64 = WIDTH - NAMES - 14.0;
/// Heights: axis, fault, application, and gap.
const AXIS: f64 = 30.0;
const LANE: f64 = 22.0;
const ROW: f64 = 46.0;
const GAP: f64 = 14.0;
/// At most this many faults and applications are drawn. The table and the JSON report have all.
const LANES_MAX: usize = 20;
const ROWS_MAX: usize = 200;
/// Longer names are shortened to this many characters.
const NAME_CHARS: usize = 38;

const STYLE: &str = "\
:root{--ink:#1c2430;--soft:#5b6675;--line:#d8dee6;--back:#ffffff;--card:#f6f8fa;--good:#2f9e6e;--bad:#d6453d;\
--wait:#b8c1cc;--twice:#e8962e;--fault:#7a5cc4;--change:#1f6fd6}\
@media(prefers-color-scheme:dark){:root{--ink:#e7ebf0;--soft:#9aa5b3;--line:#36404d;--back:#141a21;--card:#1c242d;\
--good:#3fb583;--bad:#ef6a62;--wait:#56616e;--twice:#f0a94d;--fault:#a48be6;--change:#6aa8f5}}\
body{margin:2rem auto;max-width:1160px;padding:0 1rem;font:15px/1.5 system-ui,sans-serif;color:var(--ink);background:var(--back)}\
h1{font-size:1.5rem;margin:0 0 .3rem}h2{font-size:1.1rem;margin:2rem 0 .6rem}\
h2::first-letter{text-transform:uppercase}p,li{color:var(--soft);margin:.2rem 0}\
table{border-collapse:collapse;width:100%;font-size:13.5px}th{text-align:left;font-size:11px;letter-spacing:.04em;color:var(--soft)}\
th,td{padding:.4rem .6rem;border-bottom:1px solid var(--line);white-space:nowrap}td.over{color:var(--bad);font-weight:600}\
.scroll{overflow-x:auto}svg{width:100%;height:auto;background:var(--card);border-radius:8px}";

/// Style of the timeline, inside the SVG, so that it can be copied out of the page.
const DRAWN: &str = "\
text{font:12px system-ui,sans-serif;fill:var(--ink,#1c2430)}.soft{fill:var(--soft,#5b6675);font-size:11px}\
.end{text-anchor:end}.mid{text-anchor:middle}.grid{stroke:var(--line,#d8dee6);stroke-width:1}\
.good{fill:var(--good,#2f9e6e)}.bad{fill:var(--bad,#d6453d)}.wait{fill:var(--wait,#b8c1cc)}\
.twice{fill:var(--twice,#e8962e)}.fault{fill:var(--fault,#7a5cc4)}.shade{fill:var(--fault,#7a5cc4);opacity:.10}\
.change{stroke:var(--change,#1f6fd6);stroke-width:1.5;stroke-dasharray:4 3}.says{fill:var(--change,#1f6fd6);font-size:11px}";

/// Text that is escaped for HTML.
struct Plain<'a>(&'a str);

impl fmt::Display for Plain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for letter in self.0.chars() {
            match letter {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                '\'' => f.write_str("&#39;")?,
                other => f.write_char(other)?,
            }
        }
        Ok(())
    }
}

/// Returns the page.
pub fn html_report(report: &WhatIfReport) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _ = write_page(&mut out, report);
    out
}

fn write_page(out: &mut String, report: &WhatIfReport) -> fmt::Result {
    let time = span(report.until_ms);
    write!(
        out,
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n\
         <title>What-if run of {time}</title>\n<style>{STYLE}</style>\n</head>\n<body>\n\
         <h1>What-if run of {time}</h1>\n"
    )?;
    for line in summary(report) {
        writeln!(out, "<p>{}</p>", Plain(&line))?;
    }
    out.push_str("<h2>Timeline</h2>\n");
    picture(out, report)?;
    out.push_str("<h2>Applications</h2>\n<div class=\"scroll\"><table>\n<tr>");
    for word in heading() {
        write!(out, "<th>{word}</th>")?;
    }
    out.push_str("</tr>\n");
    for application in &report.applications {
        table_row(out, report, application)?;
    }
    out.push_str("</table></div>\n");
    if let Some(line) = note(report) {
        writeln!(out, "<p>{}</p>", Plain(&line))?;
    }
    missed(out, report)?;
    write!(
        out,
        "<h2>Definitions</h2>\n<ul>\n\
         <li>Unavailable: the time in which a partition did not run after its first start, summed over partitions.</li>\n\
         <li>Longest outage: the longest time in which at least one such partition did not run.</li>\n\
         <li>Duplicate: the time in which a partition had two replicas, summed over partitions.</li>\n\
         <li>Moves, restarts: starts on another host than before, on the same host.</li>\n\
         <li>Evicted: replicas on lost hosts that were given up, so that their jobs could start elsewhere.</li>\n\
         <li>Budget used: the unavailable time as a share of the {} % that the objective of {} % allows.</li>\n\
         </ul>\n</body>\n</html>\n",
        number(100.0 - report.slo_percent),
        number(report.slo_percent),
    )
}

fn table_row(
    out: &mut String,
    report: &WhatIfReport,
    application: &ApplicationReport,
) -> fmt::Result {
    let cells = row(report, application);
    out.push_str("<tr>");
    for (place, cell) in cells.iter().enumerate() {
        let overspent = place + 1 == cells.len() && application.budget_used_percent > 100.0;
        let missing = place == 1 && application.running < application.wanted;
        let class = if overspent || missing { " class=\"over\"" } else { "" };
        write!(out, "<td{class}>{}</td>", Plain(cell))?;
    }
    out.push_str("</tr>\n");
    Ok(())
}

fn missed(out: &mut String, report: &WhatIfReport) -> fmt::Result {
    for (what, things) in shortfalls(report) {
        writeln!(out, "<h2>{}</h2>\n<ul>", Plain(&what))?;
        for thing in things {
            writeln!(out, "<li>{}</li>", Plain(&thing))?;
        }
        out.push_str("</ul>\n");
    }
    Ok(())
}

/// Formats a number without trailing zeros.
fn number(value: f64) -> String {
    let text = format!("{value:.4}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn picture(out: &mut String, report: &WhatIfReport) -> fmt::Result {
    let lanes = report.faults.len().min(LANES_MAX);
    let rows = report.applications.len().min(ROWS_MAX);
    let top = AXIS + GAP;
    let rows_from = top + lanes as f64 * LANE + if lanes > 0 { GAP } else { 0.0 };
    let height = rows_from + rows as f64 * (ROW + GAP) + 26.0;
    write!(
        out,
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" \
         aria-label=\"Timeline\">\n<style>{DRAWN}</style>\n"
    )?;
    axis(out, report.until_ms, height - 26.0)?;
    for (number, fault) in report.faults.iter().take(LANES_MAX).enumerate() {
        lane(out, (fault, report.until_ms), top + number as f64 * LANE, height - 26.0)?;
    }
    for (number, shown) in report.applications.iter().take(ROWS_MAX).enumerate() {
        let y = rows_from + number as f64 * (ROW + GAP);
        application(out, (report, shown), y)?;
    }
    for change in &report.changes {
        let x = x_of(change.at_ms, report.until_ms);
        let word = match change.taken {
            Some(true) => "change",
            Some(false) => "rejected",
            None => "not decided",
        };
        writeln!(
            out,
            "<line class=\"change\" x1=\"{x:.1}\" y1=\"{AXIS}\" x2=\"{x:.1}\" y2=\"{:.1}\"/>\
             <text class=\"says\" x=\"{:.1}\" y=\"{:.1}\">{word}</text>",
            height - 26.0,
            x + 4.0,
            AXIS + 9.0,
        )?;
    }
    legend(out, height - 9.0)?;
    out.push_str("</svg>\n");
    if report.faults.len() > lanes || report.applications.len() > rows {
        writeln!(out, "<p>The timeline leaves out some faults and applications.</p>")?;
    }
    Ok(())
}

fn x_of(ms: u64, until_ms: u64) -> f64 {
    NAMES + TIME * ms.min(until_ms) as f64 / until_ms.max(1) as f64
}

/// Returns the step of the axis that gives about eight labels.
fn step_ms(until_ms: u64) -> u64 {
    const STEPS: [u64; 17] = [
        1, 5, 10, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200, 10_800, 21_600, 43_200, 86_400,
        604_800, 2_592_000,
    ];
    let wanted = until_ms / 8_000;
    STEPS.into_iter().find(|step| *step >= wanted).unwrap_or(31_536_000) * 1_000
}

fn axis(out: &mut String, until_ms: u64, bottom: f64) -> fmt::Result {
    let step = step_ms(until_ms);
    for at in (0..=until_ms).step_by(step as usize) {
        let x = x_of(at, until_ms);
        let class = if at == 0 { "soft" } else { "soft mid" };
        writeln!(
            out,
            "<line class=\"grid\" x1=\"{x:.1}\" y1=\"{AXIS}\" x2=\"{x:.1}\" y2=\"{bottom:.1}\"/>\
             <text class=\"{class}\" x=\"{x:.1}\" y=\"{:.1}\">{}</text>",
            AXIS - 9.0,
            span(at).replace(".0 s", " s"),
        )?;
    }
    Ok(())
}

fn lane(
    out: &mut String,
    (fault, until_ms): (&FaultReport, u64),
    y: f64,
    bottom: f64,
) -> fmt::Result {
    if !fault.happened {
        let (middle, what) = (y + LANE / 2.0 + 4.0, shortened(&fault.what));
        return writeln!(out, "<text x=\"12\" y=\"{middle:.1}\">{}</text>", Plain(&what));
    }
    let from = x_of(fault.span.from_ms, until_ms);
    let until = fault.span.until_ms.map_or(until_ms, |until| until.min(until_ms));
    let width = (x_of(until, until_ms) - from).max(3.0);
    let middle = y + LANE / 2.0 + 4.0;
    writeln!(
        out,
        "<rect class=\"shade\" x=\"{from:.1}\" y=\"{AXIS}\" width=\"{width:.1}\" height=\"{:.1}\"/>\
         <text x=\"12\" y=\"{middle:.1}\">{}</text>\
         <rect class=\"fault\" x=\"{from:.1}\" y=\"{:.1}\" width=\"{width:.1}\" height=\"{:.1}\" rx=\"2\">\
         <title>{} from {} to {}, {}, {}</title></rect>",
        bottom - AXIS,
        Plain(&shortened(&fault.what)),
        y + 5.0,
        LANE - 10.0,
        Plain(&fault.what),
        span(fault.span.from_ms),
        span(until),
        counted(fault.hosts.len() as u64, "host", "hosts"),
        counted(fault.nodes.len() as u64, "control node", "control nodes"),
    )
}

fn application(
    out: &mut String,
    (report, application): (&WhatIfReport, &ApplicationReport),
    y: f64,
) -> fmt::Result {
    let [name, running, .., used] = row(report, application);
    let most =
        application.timeline.iter().map(|bucket| bucket.wanted + bucket.waiting).max().unwrap_or(0);
    writeln!(
        out,
        "<text x=\"12\" y=\"{:.1}\">{}</text><text class=\"soft\" x=\"12\" y=\"{:.1}\">\
         {running} run, {} of the budget used</text>",
        y + 18.0,
        Plain(&shortened(&name)),
        y + 35.0,
        Plain(&if application.budget_used_percent > 100_000.0 { budget(f64::MAX) } else { used }),
    )?;
    let mut at = 0;
    while let Some(first) = application.timeline.get(at) {
        let two = application.timeline[at..].windows(2);
        let more = two.take_while(|two| two[1].follows(&two[0])).count();
        let bucket = TimeBucket { until_ms: application.timeline[at + more].until_ms, ..*first };
        draw_buckets(out, (&bucket, most), (at, at + more + 1), (y, report.until_ms))?;
        at += more + 1;
    }
    Ok(())
}

/// Draws equal buckets in a row as one: running partitions at the bottom, then missing ones, then
/// those not started yet. A bar below marks partitions with two replicas. The tooltip has the exact
/// times.
fn draw_buckets(
    out: &mut String,
    (bucket, most): (&TimeBucket, u64),
    (from, to): (usize, usize),
    (y, until_ms): (f64, u64),
) -> fmt::Result {
    let x = NAMES + TIME * from as f64 / BUCKETS as f64;
    let width = TIME * (to - from) as f64 / BUCKETS as f64;
    let full = ROW - 6.0;
    let tall = |count: u64| full * count as f64 / most.max(1) as f64;
    let TimeBucket { wanted, serving, waiting, doubled, .. } = *bucket;
    let time = |bucket: usize| span(until_ms * bucket as u64 / BUCKETS as u64);
    let mut bottom = y + full;
    for (class, count) in [("good", serving), ("bad", wanted - serving), ("wait", waiting)] {
        if count == 0 {
            continue;
        }
        // A missing partition stays visible even if it is one of a thousand.
        let height = if class == "bad" { tall(count).max(4.0) } else { tall(count) };
        let top = (bottom - height).max(y);
        writeln!(
            out,
            "<rect class=\"{class}\" x=\"{x:.2}\" y=\"{top:.2}\" width=\"{width:.2}\" height=\"{:.2}\">\
             <title>{} to {}: {serving} of {wanted} run, {waiting} not started yet</title></rect>",
            bottom - top,
            span(bucket.from_ms),
            span(bucket.until_ms),
        )?;
        bottom = top;
    }
    if doubled > 0 {
        writeln!(
            out,
            "<rect class=\"twice\" x=\"{x:.2}\" y=\"{:.2}\" width=\"{width:.2}\" height=\"4\">\
             <title>between {} and {}: up to {doubled} with two replicas</title></rect>",
            y + full + 2.0,
            time(from),
            time(to),
        )?;
    }
    Ok(())
}

fn legend(out: &mut String, y: f64) -> fmt::Result {
    let mut x = NAMES;
    let words = [
        ("good", "runs", 70.0),
        ("bad", "does not run", 110.0),
        ("wait", "has not run yet", 125.0),
        ("twice", "two replicas", 100.0),
        ("fault", "fault", 70.0),
    ];
    for (class, word, width) in words {
        writeln!(
            out,
            "<rect class=\"{class}\" x=\"{x}\" y=\"{:.1}\" width=\"10\" height=\"10\" rx=\"2\"/>\
             <text class=\"soft\" x=\"{}\" y=\"{y:.1}\">{word}</text>",
            y - 9.0,
            x + 15.0,
        )?;
        x += width;
    }
    Ok(())
}

fn shortened(text: &str) -> String {
    if text.chars().count() > NAME_CHARS {
        text.chars().take(NAME_CHARS - 1).chain(['…']).collect()
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn html_in_names_is_escaped() {
        let text = Plain("<script>\"a\" & 'b'</script>").to_string();
        assert_eq!(text, "&lt;script&gt;&quot;a&quot; &amp; &#39;b&#39;&lt;/script&gt;");
    }

    #[test]
    fn time_axis_has_up_to_14_steps() {
        for until in [1_000, 60_000, 3_600_000, 86_400_000, 7 * 86_400_000, 400 * 86_400_000_u64] {
            let steps = until / step_ms(until);
            assert!((1..=14).contains(&steps), "{steps} steps in {until} ms");
        }
    }
}
