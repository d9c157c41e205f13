//! Checks that published READMEs have no relative links or images. A registry shows a README without the
//! files around it, so those would break.

use super::files_under;
use anyhow::{Result, ensure};
use pulldown_cmark::{Event, LinkType, Options, Parser, Tag};
use regex_lite::Regex;
use std::fs;
use std::path::Path;

/// Checks every README in an unpacked package, including the copy in its PyPI metadata.
pub(super) fn check(package: &Path) -> Result<()> {
    for file in files_under(package)? {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let is_metadata = name == "METADATA" || name == "PKG-INFO";
        if !is_metadata && !name.to_uppercase().starts_with("README") {
            continue;
        }
        let text = fs::read_to_string(&file)?;
        // In metadata it follows the headers.
        let page = if is_metadata { text.split_once("\n\n").map_or("", |(_, page)| page) } else { &text };
        ensure!(!page.trim().is_empty(), "{} has no page to show", file.display());
        let links = relative_links(page)?;
        ensure!(links.is_empty(), "{} has relative links: {}", file.display(), links.join(", "));
    }
    Ok(())
}

/// The targets of links and images that are neither absolute nor in the page itself.
fn relative_links(markdown: &str) -> Result<Vec<String>> {
    let attribute = Regex::new(r#"(?i)\s(?:href|src|srcset)\s*=\s*["']?([^"'\s>]*)"#)?;
    let absolute = Regex::new(r"^(?:#|[a-zA-Z][a-zA-Z0-9+.-]*:)")?;
    let mut targets = Vec::new();
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES | Options::ENABLE_FOOTNOTES) {
        match event {
            Event::Start(Tag::Link { link_type: LinkType::Email, .. }) => {}
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                targets.push(dest_url.into_string());
            }
            Event::Html(html) | Event::InlineHtml(html) => {
                targets.extend(attribute.captures_iter(&html).map(|found| found[1].to_owned()));
            }
            _ => {}
        }
    }
    targets.retain(|target| !absolute.is_match(target));
    Ok(targets)
}

#[cfg(test)]
mod tests {
    use super::relative_links;

    #[test]
    fn every_form_of_relative_link_is_found() {
        let page = "[a](docs/a.md#part) ![b](b.svg) [c] <a href='../d'>d</a>\n\n\
                    <img alt=\"e\" src=\"/e.png\">\n\n\
                    | table |\n| --- |\n| [f](f) |\n\n\
                    [c]: ./c.md\n";
        assert_eq!(
            relative_links(page).unwrap(),
            ["docs/a.md#part", "b.svg", "./c.md", "../d", "/e.png", "f"]
        );
    }

    #[test]
    fn code_and_absolute_links_pass() {
        let page = "[a](https://example.org/a) [b](#part) <c@example.org> `d[0](x)`\n\n```\ne[0](x)\n```\n";
        assert_eq!(relative_links(page).unwrap(), [""; 0]);
    }
}
