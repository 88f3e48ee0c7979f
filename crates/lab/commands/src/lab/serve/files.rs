//! The files that the page itself is made of. They are in the binary, and an exported site has them too.

pub(super) const PAGE: &str = include_str!("lab.html");

const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! parts {
    ($($name:literal)*) => {
        [$((concat!("page/", $name), SCRIPT, include_str!(concat!("page/", $name)))),*]
    };
}

const AT_THE_ROOT: [(&str, &str, &str); 5] = [
    ("lab.css", "text/css; charset=utf-8", include_str!("lab.css")),
    ("lab.js", SCRIPT, include_str!("lab.js")),
    ("pictures.css", "text/css; charset=utf-8", include_str!("pictures.css")),
    ("typing.html", "text/html; charset=utf-8", include_str!("typing.html")),
    ("typing.js", SCRIPT, include_str!("typing.js")),
];

const PARTS: [(&str, &str, &str); 28] = parts! {
    "beside.js" "card.js" "catalogue.js" "checks.js" "circle.js" "clocks.js" "controls.js" "dom.js" "editor.js" "events.js"
    "fingers.js" "link.js" "logs.js" "marks.js" "menu.js" "merges.js" "narration.js" "picture.js" "player.js" "reading.js"
    "recording.js" "ring.js" "settings.js" "setup.js" "source.js" "stage.js" "views.js" "votes.js"
};

/// All files but [`PAGE`], each with its path, its type and its text.
pub(super) fn all() -> impl Iterator<Item = &'static (&'static str, &'static str, &'static str)> {
    AT_THE_ROOT.iter().chain(&PARTS)
}

/// The type and the text of a file.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    all().find(|(known, _, _)| *known == path).map(|(_, kind, text)| (*kind, *text))
}
