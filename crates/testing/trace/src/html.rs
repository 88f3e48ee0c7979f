//! The HTML page: the model as data, and the script that draws the visible part.

use crate::data::data;
use crate::diagram::{Sheet, escape};

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");

pub(crate) fn render(sheet: &Sheet<'_>) -> String {
    let block = |class: &str, text: &str| match text {
        "" => String::new(),
        text => format!("<p class=\"{class}\">{}</p>", escape(text)),
    };
    let command = match sheet.command {
        "" => String::new(),
        command => format!(
            "<p class=\"command\">Run it again: <code id=\"command\">{}</code> \
             <button id=\"copy\" type=\"button\">Copy</button></p>",
            escape(command)
        ),
    };
    let banner = sheet.failing.map_or_else(String::new, |failing| {
        format!(
            "<section class=\"banner\" role=\"alert\"><strong>✗ {}</strong> \
             <button id=\"to-failure\" type=\"button\">Show the step</button>\
             <pre>{}</pre></section>",
            escape(&failing.headline()),
            escape(&failing.what)
        )
    });
    let parts = [
        ("{{title}}", escape(sheet.title)),
        ("{{caption}}", block("caption", sheet.caption)),
        ("{{extent}}", escape(&sheet.extent)),
        ("{{command}}", command),
        ("{{banner}}", banner),
        ("{{style}}", STYLE.to_owned()),
        ("{{data}}", data(&sheet.model)),
        ("{{script}}", SCRIPT.to_owned()),
    ];
    fill(PAGE, &parts)
}

/// Puts each part in its place. What a part holds is not looked at again, so that no label is taken for a place.
fn fill(page: &str, parts: &[(&str, String)]) -> String {
    let mut filled = String::new();
    let mut rest = page;
    while let Some(start) = rest.find("{{") {
        let place = &rest[start..];
        let (name, part) = parts
            .iter()
            .find(|(name, _)| place.starts_with(name))
            .expect("the page names only parts that there are");
        filled.push_str(&rest[..start]);
        filled.push_str(part);
        rest = &place[name.len()..];
    }
    filled + rest
}
