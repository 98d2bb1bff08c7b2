//! The files of the console's page, which are compiled into the program.

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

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
];

/// The content type and the content of the file at a URL's path.
pub(in crate::monitoring) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let (_, content_type, content) = FILES.iter().find(|(known, ..)| *known == path)?;
    Some((content_type, content))
}
