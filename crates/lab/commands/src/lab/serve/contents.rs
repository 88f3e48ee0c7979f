//! The pages of the book around its text: the first page, the contents, the anchors of headings, and the links at the top.

use std::fmt::Write;

use pulldown_cmark::html::push_html;
use pulldown_cmark::{Event, HeadingLevel, Parser, Tag, TagEnd};

use super::book::{CHAPTERS, Links, rendered, title};

const TITLE: &str = "How a quorum decides";
const INTRODUCTION: &str = include_str!("../../../linked/book/how-to-read.md");

/// A heading of a text.
pub(super) struct Heading {
    level: HeadingLevel,
    /// Its words, as HTML.
    words: String,
    /// What follows the `#` in its address. No other heading of the text has the same.
    pub(super) anchor: String,
    /// The byte of the text at which it begins.
    pub(super) at: usize,
}

/// The headings of a text, in their order.
pub(super) fn headings(text: &str) -> Vec<Heading> {
    let (mut headings, mut plain) = (Vec::<Heading>::new(), String::new());
    for (event, place) in Parser::new(text).into_offset_iter() {
        match event {
            Event::Start(Tag::Heading { .. }) => plain.clear(),
            Event::Text(words) | Event::Code(words) => plain.push_str(&words),
            Event::End(TagEnd::Heading(level)) => {
                let kept =
                    plain.chars().filter(|char| char.is_alphanumeric() || " -_".contains(*char));
                let stem = kept.collect::<String>().to_lowercase().replace(' ', "-");
                let (mut anchor, mut count) = (stem.clone(), 0);
                while headings.iter().any(|heading| heading.anchor == anchor) {
                    count += 1;
                    anchor = format!("{stem}-{count}");
                }
                let mut words = String::new();
                push_html(&mut words, [Event::Text(plain.as_str().into())].into_iter());
                headings.push(Heading { level, words, anchor, at: place.start });
            }
            _ => {}
        }
    }
    headings
}

/// The first page: all chapters with their sections, and how to read them.
pub(super) fn first_page(links: Links) -> String {
    let mut main = format!(
        "<h1>{TITLE}</h1>\n<p>Distributed protocols: the naive version, the run in which it fails, and the fix. \
         <a href=\"#how-to-read-this\">How to read this</a></p>\n<h2 id=\"contents\">Contents</h2>\n<ol class=\"contents\">\n"
    );
    for (name, text) in CHAPTERS {
        let address = links.chapter(name);
        let sections = sections(text, &address);
        writeln!(main, "<li><a href=\"{address}\">{}</a>{sections}</li>", title(text))
            .expect("a string takes all");
    }
    // One more `#`, since the page has its title already.
    let introduction = rendered(&format!("#{INTRODUCTION}"), links);
    page(TITLE, &format!("<main>{main}</ol>\n{introduction}</main>"), links)
}

/// A chapter as a page of its own, with the contents beside it.
pub(super) fn chapter(name: &str, links: Links) -> Option<String> {
    let place = CHAPTERS.iter().position(|(known, _)| *known == name)?;
    let text = CHAPTERS[place].1;
    let link = |place: usize, attribute: &str| {
        let (name, text) = CHAPTERS.get(place)?;
        Some(format!("<a href=\"{}\"{attribute}>{}</a>", links.chapter(name), title(text)))
    };
    let mut contents = String::new();
    for other in 0..CHAPTERS.len() {
        let item = match other == place {
            true => link(other, " aria-current=\"page\"")? + &sections(text, ""),
            false => link(other, "")?,
        };
        write!(contents, "<li>{item}</li>").expect("a string takes all");
    }
    let before =
        place.checked_sub(1).and_then(|place| link(place, " rel=\"prev\"")).unwrap_or_default();
    let next = link(place + 1, " rel=\"next\"").unwrap_or_default();
    let body = format!(
        "<nav class=\"chapters\" aria-label=\"Contents\"><ol>{contents}</ol></nav>\n\
         <main>{}<p class=\"turn\">{before} {next}</p></main>",
        rendered(text, links)
    );
    Some(page(&format!("{} — {TITLE}", title(text)), &body, links))
}

/// A list of links to the sections of the chapter at that address.
fn sections(text: &str, address: &str) -> String {
    let mut list = String::from("<ul>");
    for Heading { words, anchor, .. } in
        headings(text).iter().filter(|it| it.level == HeadingLevel::H2)
    {
        write!(list, "<li><a href=\"{address}#{anchor}\">{words}</a></li>")
            .expect("a string takes all");
    }
    list + "</ul>"
}

fn page(title: &str, body: &str, links: Links) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{title}</title>\n<link rel=\"icon\" href=\"data:,\">\n\
         <link rel=\"stylesheet\" href=\"../lab.css\">\n</head>\n<body class=\"book\">\n\
         <nav class=\"top\" aria-label=\"Site\"><a href=\"{}\">Quorate's lab</a> <a href=\"{}\">The book: contents</a></nav>\n\
         {body}\n</body>\n</html>\n",
        links.to_page,
        links.first_page()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headings_with_the_same_words_have_different_anchors() {
        let found = headings("# A\n\n## Two-phase `commit`, a < b\n\n## Cost\n\n## Cost\n");
        let anchors: Vec<&str> = found.iter().map(|it| it.anchor.as_str()).collect();
        assert_eq!(anchors, ["a", "two-phase-commit-a--b", "cost", "cost-1"]);
        assert_eq!(found[1].words, "Two-phase commit, a &lt; b");
    }

    #[test]
    fn every_link_of_the_contents_leads_to_a_heading() {
        let first = first_page(Links::IN_A_FILE);
        assert!(first.contains(" id=\"how-to-read-this\""));
        for (name, _) in CHAPTERS {
            let page = chapter(name, Links::IN_A_FILE).expect("it is there");
            let link = format!("href=\"{name}.html#");
            let anchors: Vec<&str> =
                first.split(&link).skip(1).filter_map(|it| it.split('"').next()).collect();
            assert_eq!(anchors.len(), page.matches("<h2").count(), "{name}");
            for anchor in anchors {
                assert!(page.contains(&format!("<h2 id=\"{anchor}\">")), "{name}: {anchor}");
            }
        }
    }
}
