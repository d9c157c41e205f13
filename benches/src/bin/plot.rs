//! Plots a CSV file of measurements: `plot FILE.csv --out FOLDER`.
//!
//! It writes one SVG file for each series in which only one thing varies: the length, the number of segments,
//! `k` or the distribution of the keys. Each file shows the time per call, and the speed at which keys are
//! read. That speed is a percentage of the memory bandwidth if the CSV file has the row `read-ceiling`, which
//! the torch program measures. The subtitle names the machine and the commit.
//!
//! If the CSV file has the indexer's call, `indexer-….svg` plots its time against the length, with a chart
//! for each kind of lengths and a line for each library. As in the tables, a baseline library's time is that
//! of its fastest call that does everything that ours does.

use clap::Parser;
use cluster_topk_benches::contract::{Order, Outputs, Pair};
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::options::Options;
use cluster_topk_benches::report::Line;
use cluster_topk_benches::results::{INDEXER, Name, Row, Run, grouped, library};
use plotters::coord::Shift;
use plotters::coord::combinators::{BindKeyPoints, LogCoord};
use plotters::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

#[derive(Parser)]
#[command(about = "Draws measurements")]
struct Arguments {
    /// What `gpu-bench --peers` wrote.
    csv: PathBuf,
    /// The folder for the pictures.
    #[arg(long, default_value = "target/plots")]
    out: PathBuf,
}

/// What grows, or changes.
#[derive(Clone, Copy, Debug)]
enum Axis {
    Length,
    Segments,
    K,
    Distribution,
}

impl Axis {
    const ALL: [Self; 4] = [Self::Length, Self::Segments, Self::K, Self::Distribution];

    const fn name(self) -> &'static str {
        match self {
            Self::Length => "length",
            Self::Segments => "segments",
            Self::K => "k",
            Self::Distribution => "distribution",
        }
    }

    /// What stands below the axis.
    const fn words(self) -> &'static str {
        match self {
            Self::Length => "keys in a full row",
            Self::Segments => "rows",
            _ => self.name(),
        }
    }

    /// Where a row lies on the axis. Distributions are powers of two, which are evenly spaced on a
    /// logarithmic axis.
    fn of(self, row: &Row) -> usize {
        match self {
            Self::Length => row.length,
            Self::Segments => row.segments,
            Self::K => row.k,
            Self::Distribution => {
                let place = Distribution::ALL.iter().position(|one| one.name() == row.distribution);
                1 << place.unwrap_or(Distribution::ALL.len())
            }
        }
    }

    /// What stands below a place of the axis.
    fn label(self, place: usize) -> String {
        match self {
            Self::Distribution => {
                Distribution::ALL.get(place.ilog2() as usize).map_or("others", |one| one.name()).into()
            }
            _ => grouped(place),
        }
    }

    /// What stays the same, as a title and as a part of a file's name.
    fn rest(self, row: &Row) -> (String, String) {
        let Row { dtype, segments, length, k, distribution, lengths, .. } = row;
        let (title, file) = match self {
            Self::Length => (
                format!("{} rows, k = {}", grouped(*segments), grouped(*k)),
                format!("{segments}-segments-k-{k}"),
            ),
            Self::Segments => (
                format!("{} keys each, k = {}", grouped(*length), grouped(*k)),
                format!("{length}-keys-k-{k}"),
            ),
            Self::K => (
                format!("{} rows × {} keys", grouped(*segments), grouped(*length)),
                format!("{segments}-segments-{length}-keys"),
            ),
            Self::Distribution => (
                format!("{} rows × {} keys, k = {}", grouped(*segments), grouped(*length), grouped(*k)),
                format!("{segments}-segments-{length}-keys-k-{k}"),
            ),
        };
        let (mut title, mut file) = (format!("{dtype}, {title}"), format!("{dtype}-{file}"));
        let is_axis = matches!(self, Self::Distribution);
        for (value, usual, is_axis) in [(distribution, "normal", is_axis), (lengths, "full", false)] {
            if value != usual && !is_axis {
                title += &format!(", {value}");
                file += &format!("-{value}");
            }
        }
        (title, file)
    }
}

/// Points of what grows and of what it costs, by the name of their line.
type Points<'a> = BTreeMap<&'a str, Vec<(f64, f64)>>;

/// A line of a chart.
struct Curve {
    label: String,
    style: ShapeStyle,
    points: Vec<(f64, f64)>,
}

/// One of the charts that a picture has side by side.
struct Chart<'a> {
    caption: Option<&'a str>,
    y_label: &'a str,
    curves: Vec<Curve>,
}

const TIME: &str = "microseconds per call";

/// Two points are no curve.
const FEWEST_POINTS: usize = 3;

/// The curves through `points`, each with the label and the style that `look` gives its name.
fn curves(points: Points<'_>, look: impl Fn(&str) -> (String, ShapeStyle)) -> Vec<Curve> {
    let curve = |(name, mut points): (&str, Vec<(f64, f64)>)| {
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        let (label, style) = look(name);
        Curve { label, style, points }
    };
    points.into_iter().map(curve).collect()
}

fn who_in_words(who: &str) -> &str {
    if who == "cub-single" { "CUB, one row at a time" } else { library(who) }
}

/// A row's name in words: `cub-pairs-smaller` becomes `CUB, ties to the smaller index`.
fn words(name: &str) -> String {
    let Some(Name { who, outputs, contract, is_dependent, options }) = Name::parse(name) else {
        return name.into();
    };
    let who = who_in_words(who);
    let set = match contract.pair {
        Pair::Nondet => "nondeterministic",
        Pair::RunToRun | Pair::Det => "deterministic",
        Pair::Smaller => "ties to the smaller index",
        Pair::Larger => "ties to the larger index",
    };
    let order = match contract.order {
        Order::Unsorted => "",
        Order::Sorted => ", sorted",
        Order::Stable => ", stable-sorted",
    };
    let outputs = match outputs {
        Outputs::Pairs => "",
        Outputs::Keys => ", keys only",
        Outputs::Index => ", indices only",
    };
    let launch = if is_dependent { ", dependent launch" } else { "" };
    let options = if options == Options::NONE { String::new() } else { format!(", {options}") };
    format!("{who}, {set}{order}{outputs}{launch}{options}")
}

/// The colour of a library, by [`Name::who`].
fn colour(who: &str) -> RGBColor {
    match who {
        "ours" => RGBColor(214, 39, 40),
        "cub" => RGBColor(44, 160, 44),
        "cub-single" => RGBColor(152, 200, 60),
        "deepselect" => RGBColor(23, 190, 207),
        "flashinfer" => RGBColor(148, 103, 189),
        "flashinfer-sampled" => RGBColor(197, 176, 213),
        "gvr" => BLACK,
        "raft" => RGBColor(140, 86, 75),
        "sglang" => RGBColor(31, 100, 200),
        "torch" => RGBColor(227, 119, 194),
        "vllm" => RGBColor(255, 165, 0),
        _ => RGBColor(127, 127, 127),
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let Arguments { csv, out } = Arguments::parse();
    let run = Run::parse(&fs::read_to_string(csv)?)?;
    fs::create_dir_all(&out)?;
    draw_all_calls(&run, &out)?;
    draw_indexer(&run, &out)
}

/// The pictures with a line for each call of each library.
fn draw_all_calls(run: &Run, out: &Path) -> Result<(), Box<dyn Error>> {
    let mut pictures: BTreeMap<(String, String, &str), Vec<&Row>> = BTreeMap::new();
    for row in run.rows.iter().filter(|row| Name::parse(&row.name).is_some()) {
        for axis in Axis::ALL {
            let (title, file) = axis.rest(row);
            pictures.entry((file, title, axis.name())).or_default().push(row);
        }
    }
    for ((file, title, axis_name), rows) in &pictures {
        let Some(axis) = Axis::ALL.into_iter().find(|axis| axis.name() == *axis_name) else { continue };
        let sizes: BTreeSet<usize> = rows.iter().map(|row| axis.of(row)).collect();
        if sizes.len() < FEWEST_POINTS {
            continue;
        }
        let chart = |y_label, of: &dyn Fn(&Row) -> f64| {
            let mut points = Points::new();
            for row in rows {
                points.entry(row.common_name()).or_default().push((axis.of(row) as f64, of(row)));
            }
            let look = |name: &str| {
                let parsed = Name::parse(name);
                // Nondeterministic selection is drawn thin.
                let is_thin = parsed.is_some_and(|name| name.contract.pair == Pair::Nondet);
                let colour = colour(parsed.map_or(name, |name| name.who));
                (words(name), colour.stroke_width(if is_thin { 1 } else { 3 }))
            };
            Chart { caption: None, y_label, curves: curves(points, look) }
        };
        let times = chart(TIME, &|row| row.microseconds);
        let speeds = match run.read_ceiling() {
            Some(ceiling) => {
                chart("part of the read ceiling, %", &|row| row.bytes_per_microsecond() / ceiling * 100.0)
            }
            None => chart("keys read, GB/s", &|row| row.bytes_per_microsecond() * 1e-3),
        };
        draw(&out.join(format!("{axis_name}-{file}.svg")), [title, &run.origin()], axis, &[times, speeds])?;
    }
    Ok(())
}

/// The pictures of the indexer.
fn draw_indexer(run: &Run, out: &Path) -> Result<(), Box<dyn Error>> {
    let mut pictures: BTreeMap<_, BTreeMap<&str, Points<'_>>> = BTreeMap::new();
    for line in Line::beside_peers(&run.rows) {
        let ours = line.ours;
        if ours.name != INDEXER || ours.distribution != "normal" {
            continue;
        }
        let charts = pictures.entry((&ours.dtype, ours.segments, ours.k)).or_default();
        let points = charts.entry(&ours.lengths).or_default();
        let peers = line.peers().into_iter().filter_map(|who| Some((who, line.fastest_of_peer(who)?.other)));
        for (who, row) in peers.chain([("ours", ours)]) {
            points.entry(who).or_default().push((ours.length as f64, row.microseconds));
        }
    }
    for ((dtype, segments, k), mut charts) in pictures {
        charts.retain(|_, points| points["ours"].len() >= FEWEST_POINTS);
        let chart = |(lengths, points)| {
            let caption = match lengths {
                "full" | "full-on-device" => "every row has the full length",
                "mixed" => "a tenth of the rows are full, the others have k/2 to 4k keys",
                other => other,
            };
            let look = |who: &str| {
                (who_in_words(who).into(), colour(who).stroke_width(if who == "ours" { 4 } else { 2 }))
            };
            Chart { caption: Some(caption), y_label: TIME, curves: curves(points, look) }
        };
        let charts = Vec::from_iter(charts.into_iter().map(chart));
        if !charts.is_empty() {
            let rows = if segments == 1 { "1 row".into() } else { format!("{} rows", grouped(segments)) };
            let title = format!("Indexer: {rows} of {dtype} keys, k = {} (lower is faster)", grouped(k));
            let path = out.join(format!("indexer-{dtype}-{segments}-segments-k-{k}.svg"));
            draw(&path, [&title, &run.origin()], Axis::Length, &charts)?;
        }
    }
    Ok(())
}

fn draw(
    path: &Path,
    [title, origin]: [&str; 2],
    axis: Axis,
    charts: &[Chart<'_>],
) -> Result<(), Box<dyn Error>> {
    let area = SVGBackend::new(path, (1200, 480)).into_drawing_area();
    area.fill(&WHITE)?;
    let area = area.titled(title, ("sans-serif", 20))?.titled(origin, ("sans-serif", 13))?;
    for (part, chart) in area.split_evenly((1, charts.len())).iter().zip(charts) {
        // Charts of the same quantity have the same scale.
        let alike = charts.iter().filter(|other| other.y_label == chart.y_label);
        let heights =
            range(alike.flat_map(|chart| &chart.curves).flat_map(|curve| &curve.points).map(|point| point.1));
        draw_chart(part, axis, chart, heights)?;
    }
    area.present()?;
    println!("{}", path.display());
    Ok(())
}

/// From a little below the least value to a little above the greatest.
fn range(values: impl Iterator<Item = f64> + Clone) -> Range<f64> {
    let least = values.clone().min_by(f64::total_cmp).unwrap_or(1.0);
    let most = values.max_by(f64::total_cmp).unwrap_or(1.0);
    (least * 0.8)..(most * 1.25)
}

/// 1, 2, 5, 10, 20, … within a range.
fn round_numbers(range: &Range<f64>) -> Vec<f64> {
    let decades = range.start.log10().floor() as i32..=range.end.log10().floor() as i32;
    let all = decades.flat_map(|decade| [1.0, 2.0, 5.0].map(|digit| digit * 10f64.powi(decade)));
    all.filter(|number| range.contains(number)).collect()
}

/// A chart with logarithmic axes.
fn draw_chart(
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    axis: Axis,
    Chart { caption, y_label, curves }: &Chart<'_>,
    mut heights: Range<f64>,
) -> Result<(), Box<dyn Error>> {
    // Marked where it was measured.
    let mut sizes: Vec<f64> = curves.iter().flat_map(|curve| &curve.points).map(|point| point.0).collect();
    sizes.sort_by(f64::total_cmp);
    sizes.dedup();
    let mut builder = ChartBuilder::on(area);
    if let Some(caption) = caption {
        builder.caption(caption, ("sans-serif", 18));
    } else {
        // Above the lines there is room for their long names.
        heights.end *= (heights.end / heights.start).powf(0.4);
    }
    let mut chart = builder.margin(10).x_label_area_size(40).y_label_area_size(60).build_cartesian_2d(
        LogCoord::from(range(sizes.iter().copied()).log_scale()).with_key_points(sizes),
        LogCoord::from(heights.clone().log_scale()).with_key_points(round_numbers(&heights)),
    )?;
    let label = |value: &f64| {
        if value.fract() == 0.0 { grouped(*value as usize) } else { format!("{value:.1}") }
    };
    let x_label = |value: &f64| axis.label(*value as usize);
    let mut mesh = chart.configure_mesh();
    mesh.x_desc(axis.words()).y_desc(*y_label).x_label_formatter(&x_label).y_label_formatter(&label);
    mesh.light_line_style(WHITE).draw()?;
    for &Curve { ref label, style, ref points } in curves {
        chart
            .draw_series(LineSeries::new(points.iter().copied(), style).point_size(3))?
            .label(label)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::UpperLeft)
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK.mix(0.3))
        .draw()?;
    Ok(())
}
