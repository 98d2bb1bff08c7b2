//! Curves and bars as SVG.

use plotters::{
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};

use crate::Outcome;

/// A named line.
pub(crate) struct Series {
    /// In the legend.
    pub name: String,
    /// Number of the variant, which has the same colour in all charts.
    pub variant: usize,
    /// X and y, above zero on a logarithmic axis.
    pub points: Vec<(f64, f64)>,
}

const COLOURS: [RGBColor; 11] = [
    RGBColor(0x00, 0x5f, 0xb8),
    RGBColor(0x5a, 0xa9, 0xe6),
    RGBColor(0xc2, 0x41, 0x0c),
    RGBColor(0xf5, 0x9e, 0x42),
    RGBColor(0x4d, 0x7c, 0x0f),
    RGBColor(0x7e, 0x22, 0xce),
    RGBColor(0x6b, 0x72, 0x80),
    RGBColor(0x0f, 0x76, 0x6e),
    RGBColor(0xbe, 0x18, 0x5d),
    RGBColor(0xa1, 0x62, 0x07),
    RGBColor(0x11, 0x18, 0x27),
];

fn range(values: impl Iterator<Item = f64>) -> std::ops::Range<f64> {
    let (low, high) = values.fold((f64::MAX, 0.0_f64), |(l, h), v| (l.min(v), h.max(v)));
    low * 0.8..high * 1.3
}

/// How the x axis is written.
#[derive(Clone, Copy)]
pub(crate) enum XAxis {
    /// x is 1 / (1 - quantile).
    Percentile,
    /// x is a number.
    Number,
}

/// Lines on two logarithmic axes. Nothing to draw gives an empty text.
pub(crate) fn lines(title: &str, x_name: &str, y_name: &str, axis: XAxis, series: &[Series]) -> Outcome<String> {
    let points = || series.iter().flat_map(|s| &s.points);
    if points().next().is_none() {
        return Ok(String::new());
    }
    let mut svg = String::new();
    {
        let root = SVGBackend::with_string(&mut svg, (900, 460)).into_drawing_area();
        root.fill(&WHITE)?;
        let mut chart = ChartBuilder::on(&root)
            .caption(title, ("sans-serif", 18))
            .margin(12)
            .x_label_area_size(42)
            .y_label_area_size(78)
            .build_cartesian_2d(
                range(points().map(|p| p.0)).log_scale(),
                range(points().map(|p| p.1)).log_scale(),
            )?;
        chart
            .configure_mesh()
            .x_desc(x_name)
            .y_desc(y_name)
            .x_label_formatter(&|x| match axis {
                XAxis::Percentile => {
                    let percent = 100.0 * (1.0 - 1.0 / x);
                    format!("{:.*}%", (x.log10() - 2.0).round().max(0.0) as usize, percent)
                }
                XAxis::Number => format!("{x:.0}"),
            })
            .y_label_formatter(&|y| format!("{y:.0}"))
            .light_line_style(RGBColor(0xf0, 0xf0, 0xf0))
            .draw()?;
        draw_lines(&mut chart, series, SeriesLabelPosition::LowerRight)?;
        root.present()?;
    }
    Ok(svg)
}

/// Milliseconds on a logarithmic axis over seconds, with the seconds of `shaded` in grey. Nothing
/// to draw gives an empty text.
#[cfg(feature = "rdkafka")]
pub(crate) fn over_time(title: &str, x_name: &str, shaded: std::ops::Range<f64>, series: &[Series]) -> Outcome<String> {
    let points = || series.iter().flat_map(|s| &s.points);
    let mut svg = String::new();
    if points().next().is_none() {
        return Ok(svg);
    }
    {
        let root = SVGBackend::with_string(&mut svg, (900, 360)).into_drawing_area();
        root.fill(&WHITE)?;
        let x = points().fold(shaded.clone(), |x, p| x.start.min(p.0)..x.end.max(p.0));
        let y = range(points().map(|p| p.1));
        let mut chart = ChartBuilder::on(&root)
            .caption(title, ("sans-serif", 18))
            .margin(12)
            .x_label_area_size(42)
            .y_label_area_size(78)
            .build_cartesian_2d(x, y.clone().log_scale())?;
        chart
            .configure_mesh()
            .x_desc(x_name)
            .y_desc("latency, ms")
            .y_label_formatter(&|y| format!("{y:.*}", usize::from(*y < 1.0)))
            .light_line_style(TRANSPARENT)
            .draw()?;
        let corners = [(shaded.start, y.start), (shaded.end, y.end)];
        chart.draw_series([Rectangle::new(corners, BLACK.mix(0.07).filled())])?;
        draw_lines(&mut chart, series, SeriesLabelPosition::UpperRight)?;
        root.present()?;
    }
    Ok(svg)
}

fn draw_lines<'a, 'b: 'a, X: Ranged<ValueType = f64>, Y: Ranged<ValueType = f64>>(
    chart: &mut ChartContext<'a, SVGBackend<'b>, Cartesian2d<X, Y>>,
    series: &[Series],
    legend: SeriesLabelPosition,
) -> Outcome<()> {
    for s in series {
        let colour = COLOURS[s.variant % COLOURS.len()];
        chart
            .draw_series(LineSeries::new(s.points.iter().copied(), colour.stroke_width(2)))?
            .label(&s.name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 22, y)], colour.stroke_width(2)));
    }
    chart
        .configure_series_labels()
        .position(legend)
        .background_style(WHITE.mix(0.9))
        .border_style(RGBColor(0xcc, 0xcc, 0xcc))
        .draw()?;
    Ok(())
}

/// A named range.
pub(crate) struct Bar {
    /// Left of it.
    pub name: String,
    /// Chooses its colour.
    pub variant: usize,
    /// Above zero, and marked with a dot.
    pub from: f64,
    /// At least `from`.
    pub to: f64,
}

/// Bars below each other on a logarithmic axis. Nothing to draw gives an empty text.
pub(crate) fn bars(title: &str, x_name: &str, bars: &[Bar]) -> Outcome<String> {
    let mut svg = String::new();
    if bars.is_empty() {
        return Ok(svg);
    }
    {
        let root = SVGBackend::with_string(&mut svg, (900, 110 + 17 * bars.len() as u32)).into_drawing_area();
        root.fill(&WHITE)?;
        let x = range(bars.iter().flat_map(|bar| [bar.from * 0.8, bar.to]));
        let mut chart = ChartBuilder::on(&root)
            .caption(title, ("sans-serif", 18))
            .margin(12)
            .margin_left(230)
            .x_label_area_size(42)
            .build_cartesian_2d(x.clone().log_scale(), 0.0..bars.len() as f64 + 1.0)?;
        chart
            .configure_mesh()
            .disable_y_mesh()
            .x_desc(x_name)
            .x_label_formatter(&|x| format!("{x:.0}"))
            .light_line_style(RGBColor(0xf0, 0xf0, 0xf0))
            .draw()?;
        for (row, bar) in bars.iter().enumerate() {
            let (y, colour) = ((bars.len() - row) as f64, COLOURS[bar.variant % COLOURS.len()]);
            let [left, from, to] = [x.start, bar.from, bar.to].map(|x| chart.backend_coord(&(x, y)));
            let text = ("sans-serif", 15).into_font().color(&colour);
            let text = text.pos(Pos::new(HPos::Right, VPos::Center));
            root.draw_text(&bar.name, &text, (left.0 - 6, left.1))?;
            root.draw_text(&format!("{:.0}", bar.from), &text, (from.0 - 7, from.1))?;
            root.draw(&PathElement::new([from, to], colour.stroke_width(2)))?;
            root.draw(&Circle::new(from, 4, colour.filled()))?;
        }
        root.present()?;
    }
    Ok(svg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_drawn() {
        let series = [Series {
            name: "a & b".into(),
            variant: 1,
            points: vec![(1.0, 100.0), (10.0, 300.0), (1000.0, 9000.0)],
        }];
        let svg = lines("title", "x", "y", XAxis::Percentile, &series).expect("it draws");
        assert!(
            svg.starts_with("<svg") && svg.contains("polyline") && svg.contains("a &amp; b"),
            "{svg}"
        );
        assert_eq!(lines("t", "x", "y", XAxis::Number, &[]).expect("nothing"), "");
    }
}
