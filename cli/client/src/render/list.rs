//! Lists: a table by default, a template or JSON with `--format`, bare ids with `--quiet`.

use super::template::{Format, LABEL_MAP};
use crate::error::Result;
use crate::json;
use serde_json::{Map, Value};

/// A row: fields under the names that templates use.
pub(crate) type Row = Map<String, Value>;

/// A column of the default table: header and field.
pub(crate) type Column = (&'static str, &'static str);

/// Minimum column width, including padding, as in Docker.
const COLUMN_WIDTH_MIN: usize = 10;

/// How a list is shown.
#[derive(Debug, Default)]
pub(crate) struct ListStyle<'a> {
    /// `--format`: `table`, `table TEMPLATE`, `json`, TEMPLATE.
    pub(crate) format: Option<&'a str>,
    /// `--quiet`: only this field.
    pub(crate) quiet: Option<&'static str>,
}

impl<'a> ListStyle<'a> {
    /// Replaces `--format raw` with `template`, or with only its first line if `--quiet` is set.
    pub(crate) fn with_raw(mut self, template: &'a str) -> Self {
        if self.format == Some("raw") {
            self.format = self.quiet.and(template.lines().next()).or(Some(template));
        }
        self
    }
}

/// Converts objects to rows. A `Labels` map becomes text, and is also kept as a map for `.Label`.
pub(crate) fn rows(objects: impl Iterator<Item = Value>) -> Vec<Row> {
    objects.filter_map(row).collect()
}

fn row(object: Value) -> Option<Row> {
    let Value::Object(mut row) = object else { return None };
    if let Some(labels) = row.get_mut("Labels") {
        let joined = json::pairs(labels, ",").into();
        let map = std::mem::replace(labels, joined);
        row.insert(LABEL_MAP.to_owned(), map);
    }
    Some(row)
}

/// Renders `rows`. `columns` are those of the default table. `headers` lists more fields for
/// `table TEMPLATE`, where the header is not just the name in capitals.
pub(crate) fn render(
    rows: &[Row],
    columns: &[Column],
    headers: &[Column],
    style: &ListStyle<'_>,
) -> Result<String> {
    if let (Some(field), None) = (style.quiet, style.format) {
        return Ok(rows.iter().fold(String::new(), |out, row| out + &text(row, field) + "\n"));
    }
    match style.format {
        None | Some("" | "table") => Ok(table(rows, columns)),
        Some(format) => match format.strip_prefix("table") {
            Some(template) => table_of_template(rows, template.trim_matches(' '), columns, headers),
            None => lines(rows, format),
        },
    }
}

fn text(row: &Row, field: &str) -> String {
    row.get(field).map(json::shown).unwrap_or_default()
}

pub(super) fn lines(rows: &[Row], template: &str) -> Result<String> {
    let format = Format::parse(template)?;
    rows.iter().try_fold(String::new(), |out, row| {
        Ok(out + &format.render(&Value::Object(row.clone()))? + "\n")
    })
}

pub(crate) fn table(rows: &[Row], columns: &[Column]) -> String {
    let head = columns.iter().map(|(header, _)| (*header).to_owned()).collect();
    let body = rows.iter().map(|row| columns.iter().map(|(_, field)| text(row, field)).collect());
    aligned(std::iter::once(head).chain(body).collect(), COLUMN_WIDTH_MIN)
}

/// Renders a table from a template. The header row is produced by rendering the template once with
/// the headers as values.
fn table_of_template(
    rows: &[Row],
    template: &str,
    columns: &[Column],
    headers: &[Column],
) -> Result<String> {
    let named = columns.iter().chain(headers);
    let named = named.map(|(header, field)| ((*field).to_owned(), Value::from(*header)));
    let titles = Format::for_headers(template)?;
    let format = Format::parse(template)?;
    let head = titles.fields().iter().map(|field| (field.clone(), header_of(field).into()));
    let mut lines = vec![titles.render(&Value::Object(head.chain(named).collect()))?];
    for row in rows {
        lines.push(format.render(&Value::Object(row.clone()))?);
    }
    let cells = lines.iter().map(|line| line.split('\t').map(str::to_owned).collect());
    Ok(aligned(cells.collect(), COLUMN_WIDTH_MIN))
}

/// Derives a column header from a field name, such as `CREATED AT` from `CreatedAt`.
fn header_of(field: &str) -> String {
    let words =
        field.as_bytes().chunk_by(|a, b| !(a.is_ascii_lowercase() && b.is_ascii_uppercase()));
    words.map(String::from_utf8_lossy).collect::<Vec<_>>().join(" ").to_uppercase()
}

/// Columns padded to their widest cell and three spaces; the last one is not padded.
pub(crate) fn aligned(cells: Vec<Vec<String>>, width_min: usize) -> String {
    let columns = cells.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        cells.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max()
    };
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut out = String::new();
    for row in &cells {
        for (column, cell) in row.iter().enumerate() {
            let last = column + 1 == row.len();
            let pad =
                if last { 0 } else { width_min.max(widths[column] + 3) - cell.chars().count() };
            out.push_str(cell);
            out.push_str(&" ".repeat(pad));
        }
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const COLUMNS: &[Column] = &[("ID", "ID"), ("NAME", "Name")];

    fn rows() -> Vec<Row> {
        let row =
            |id: &str, name: &str| json!({"ID": id, "Name": name}).as_object().unwrap().clone();
        vec![row("abc", "web"), row("de", "database")]
    }

    fn check(format: Option<&str>, quiet: Option<&'static str>, expected: &str) {
        let style = ListStyle { format, quiet }.with_raw("id: {{.ID}}\nname: {{.Name}}\n");
        assert_eq!(render(&rows(), COLUMNS, &[], &style).unwrap(), expected);
    }

    #[test]
    fn lists_have_dockers_shapes() {
        check(None, None, "ID        NAME\nabc       web\nde        database\n");
        check(None, Some("ID"), "abc\nde\n");
        check(Some("{{.Name}}"), None, "web\ndatabase\n");
        check(Some("raw"), None, "id: abc\nname: web\n\nid: de\nname: database\n\n");
        check(Some("raw"), Some("ID"), "id: abc\nid: de\n");
        check(
            Some("table {{.Name}}\\t{{.ID}}"),
            None,
            "NAME       ID\nweb        abc\ndatabase   de\n",
        );
        check(
            Some("json"),
            None,
            "{\"ID\":\"abc\",\"Name\":\"web\"}\n{\"ID\":\"de\",\"Name\":\"database\"}\n",
        );
    }
}
