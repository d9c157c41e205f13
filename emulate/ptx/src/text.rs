//! Splits a module's PTX into kernels, and each kernel into statements.

use crate::ParseError;

/// A label, directive or instruction in a kernel's body, with its line number.
#[derive(Clone, Debug)]
pub(crate) struct Statement<'t> {
    pub(crate) line: u32,
    pub(crate) what: StatementKind<'t>,
}

#[derive(Clone, Debug)]
pub(crate) enum StatementKind<'t> {
    Label(&'t str),
    /// A directive or an instruction: its name and its operands.
    Words(&'t str, Vec<&'t str>),
}

/// The text of one `.entry`, split into its parts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'t> {
    pub(crate) name: &'t str,
    /// The text between the name and the body, which declares the parameter and the launch bounds.
    pub(crate) head: &'t str,
    pub(crate) body: &'t str,
    /// The line on which the body starts.
    pub(crate) line: u32,
}

/// Returns all kernels in a module's text.
pub(crate) fn entries(text: &str) -> Result<Vec<Entry<'_>>, ParseError> {
    let mut line = 1;
    let mut all = Vec::new();
    for (number, part) in text.split(".entry ").enumerate() {
        // The first part is the text before the first kernel.
        if number > 0 {
            let error = || ParseError { line, what: "a kernel without a body".into() };
            let (name, rest) = part.split_once('(').ok_or_else(error)?;
            let (head, body) = rest.split_once("\n{").ok_or_else(error)?;
            let body = &body[..body.rfind('}').ok_or_else(error)?];
            let line = line + head.matches('\n').count() as u32 + 1;
            all.push(Entry { name: name.trim(), head, body, line });
        }
        line += part.matches('\n').count() as u32;
    }
    Ok(all)
}

/// Splits `body`, which starts on line `line` of the module, into statements.
pub(crate) fn statements(body: &str, mut line: u32) -> Vec<Statement<'_>> {
    let mut all = Vec::new();
    for text in body.lines() {
        let mut rest = text.split("//").next().unwrap_or_default().trim();
        while !rest.is_empty() {
            if let Some(scope) = rest.strip_prefix(['{', '}']) {
                // Names are unique all the same.
                rest = scope.trim_start();
                continue;
            }
            let label = rest.starts_with('$').then(|| rest.split_once(':')).flatten();
            let (what, behind) = match label {
                Some((label, behind)) if !label.contains([' ', ',']) => (StatementKind::Label(label), behind),
                _ => {
                    let (statement, behind) = rest.split_once(';').unwrap_or((rest, ""));
                    (words(statement), behind)
                }
            };
            all.push(Statement { line, what });
            rest = behind.trim_start();
        }
        line += 1;
    }
    all
}

/// Splits a statement at blanks and commas, but not within brackets and braces.
fn words(statement: &str) -> StatementKind<'_> {
    let (name, operands) = statement.split_once(char::is_whitespace).unwrap_or((statement, ""));
    let (mut all, mut depth, mut start) = (Vec::new(), 0, 0);
    for (at, byte) in operands.bytes().enumerate() {
        match byte {
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            b',' if depth == 0 => {
                all.push(operands[start..at].trim());
                start = at + 1;
            }
            _ => {}
        }
    }
    let last = operands[start..].trim();
    if !last.is_empty() {
        all.push(last);
    }
    StatementKind::Words(name, all)
}
