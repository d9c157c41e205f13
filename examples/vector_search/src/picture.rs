//! A picture of what is found against how long it takes.

use plotters::prelude::*;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// One way to search.
pub(crate) struct Point {
    /// The lists that were looked at.
    pub(crate) probes: usize,
    /// The part of the true neighbours that was found.
    pub(crate) recall: f64,
    /// The time per query.
    pub(crate) time: Duration,
}

/// Draws `points`, and a search through all vectors that takes `exact`, into an SVG file, whose text needs no
/// fonts here.
pub(crate) fn draw(
    path: &Path,
    title: &str,
    points: &[Point],
    exact: Duration,
) -> Result<(), Box<dyn Error>> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let microseconds = |time: Duration| time.as_secs_f64() * 1e6;
    let times = || points.iter().map(|point| point.time).chain([exact]);
    let from = microseconds(times().min().unwrap_or(exact)) / 1.5;
    let to = microseconds(times().max().unwrap_or(exact)) * 1.7;

    let ticks =
        [1.0, 10.0, 100.0, 1e3, 1e4, 1e5, 1e6].into_iter().flat_map(|ten| [ten, 2.0 * ten, 5.0 * ten]);
    let ticks = ticks.filter(|tick| (from..to).contains(tick)).collect();
    let least = points.iter().map(|point| 100.0 * point.recall).min_by(f64::total_cmp).unwrap_or(0.0);

    let area = SVGBackend::new(path, (900, 560)).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
        .caption(title, ("sans-serif", 22))
        .margin(20)
        .x_label_area_size(50)
        .y_label_area_size(60)
        .build_cartesian_2d((from..to).log_scale().with_key_points(ticks), (least - 5.0).floor()..102.0)?;
    chart
        .configure_mesh()
        .x_desc("time per query, µs (logarithmic)")
        .y_desc("true neighbours found, %")
        .label_style(("sans-serif", 15))
        .x_label_formatter(&|time| format!("{time}"))
        .y_label_formatter(&|percent| format!("{percent:.0}"))
        .light_line_style(WHITE)
        .draw()?;

    let place = |point: &Point| (microseconds(point.time), 100.0 * point.recall);
    chart.draw_series(LineSeries::new(points.iter().map(place), BLUE.stroke_width(2)))?;
    let labelled = |place: (f64, f64), text: String, below: i32, color: RGBColor| {
        EmptyElement::at(place)
            + Circle::new((0, 0), 5, color.filled())
            + Text::new(text, (8, below), ("sans-serif", 15).into_font().color(&color))
    };
    chart.draw_series(points.iter().map(|point| {
        let lists = if point.probes == 1 { "list" } else { "lists" };
        labelled(place(point), format!("{} {lists}", point.probes), 8, BLUE)
    }))?;
    chart.draw_series([labelled((microseconds(exact), 100.0), "all vectors".into(), -20, RED)])?;
    area.present()?;
    Ok(())
}
