//! The files of the console's page, which are compiled into the program.

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

/// The row of a file that has the same path in `web/` as in its URL.
macro_rules! served {
    ($content_type:expr, $path:literal) => {
        ($path, $content_type, include_str!(concat!("web", $path)))
    };
}

/// Paths, content types and contents.
const FILES: &[(&str, &str, &str)] = &[
    ("/", HTML, include_str!("web/console.html")),
    served!(CSS, "/console.css"),
    served!(JAVASCRIPT, "/console.js"),
    served!(SVG, "/icon.svg"),
    served!(JAVASCRIPT, "/pages/access.js"),
    served!(JAVASCRIPT, "/pages/clients.js"),
    served!(JAVASCRIPT, "/pages/cores.js"),
    served!(JAVASCRIPT, "/pages/group.js"),
    served!(JAVASCRIPT, "/pages/groups.js"),
    served!(JAVASCRIPT, "/pages/hot_keys.js"),
    served!(JAVASCRIPT, "/pages/mirrors.js"),
    served!(JAVASCRIPT, "/pages/overview.js"),
    served!(JAVASCRIPT, "/pages/reading.js"),
    served!(JAVASCRIPT, "/pages/record.js"),
    served!(JAVASCRIPT, "/pages/records.js"),
    served!(JAVASCRIPT, "/pages/schemas.js"),
    served!(JAVASCRIPT, "/pages/topic.js"),
    served!(JAVASCRIPT, "/pages/topics.js"),
    served!(JAVASCRIPT, "/pages/transactions.js"),
    served!(CSS, "/styles/charts.css"),
    served!(CSS, "/styles/records.css"),
    served!(CSS, "/styles/schemas.css"),
    served!(CSS, "/styles/tables.css"),
    served!(JAVASCRIPT, "/ui/address.js"),
    served!(JAVASCRIPT, "/ui/api.js"),
    served!(JAVASCRIPT, "/ui/chart.js"),
    served!(JAVASCRIPT, "/ui/dom.js"),
    served!(JAVASCRIPT, "/ui/format.js"),
    served!(JAVASCRIPT, "/ui/gaps.js"),
    served!(JAVASCRIPT, "/ui/history.js"),
    served!(JAVASCRIPT, "/ui/json.js"),
    served!(JAVASCRIPT, "/ui/patch.js"),
    served!(JAVASCRIPT, "/ui/table.js"),
    served!(JAVASCRIPT, "/ui/widgets.js"),
];

/// The content type and the content of the file at a URL's path.
pub(crate) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let (_, content_type, content) = FILES.iter().find(|(known, ..)| *known == path)?;
    Some((content_type, content))
}
