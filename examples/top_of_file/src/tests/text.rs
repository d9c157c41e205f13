//! Tables as text.

use super::{answer, refusal, run_into, top};
use std::io;

#[track_caller]
fn gives(file: impl AsRef<[u8]>, flags: &str, expected: &str) {
    let file = file.as_ref();
    assert_eq!(top("a.csv", file, &format!("--k 1 {flags}")), expected, "{}", file.escape_ascii());
}

/// The message starts with `place`, and names `remedy`.
#[track_caller]
fn stops(file: impl AsRef<[u8]>, flags: &str, place: &str, remedy: &str) {
    let message = refusal("a.csv", file, flags);
    assert!(message.starts_with(place) && message.contains(remedy), "{message}");
}

#[test]
fn the_delimiter_is_found() {
    for file in [
        "1,2\n",
        "1 2\n",
        "1;2\n",
        "1\t2\n",
        "1,2,\n",
        "1,\t2",
        "1,2\t",
        "  1   2 ",
        "\"1\", \"2\"",
        "1; 2;;",
    ] {
        gives(file, "", "0,0,1,2");
    }
    gives("1|2", "--delimiter |", "0,0,1,2");
    gives("1\t2 0", "--delimiter space", "0,0,1,2");
    gives("a,b\tc\n1\t2", "--delimiter tab", "0,0,1,2");
}

#[test]
fn encodings_line_ends_and_remarks_make_no_difference() {
    let utf16 = || "\u{feff}é\tb\r\n1\t2\r\n3\t4\r\n".encode_utf16();
    for file in [
        &b"1,2\n  \n3,4\n"[..],
        b"\xef\xbb\xbf1;2\r\n3;4\r\n",
        b"\xef\xbb\xbf# a\n1,2\n# \"b\n3,4",
        b"1,2\r3,4\r",
        b"1,2\r\r\n3,4\r\r\n",
        b"sep=;\ngr\xf6\xdfe;b\n1;2\n3;4\n;\n",
        &utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
        &utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>(),
    ] {
        gives(file, "", "0,0,1,2 1,0,1,4");
    }
    stops(b"\x1f\x8b\x08\0\0\0", "", "this is neither text", "");
}

#[test]
fn names_are_a_header() {
    for file in [
        "a,b\n1,2\n",
        "# a,b\n1,2\n",
        "a;b c,d\n1,2",
        "\"a, x\",b\n1,2",
        "a b\n1 2",
        "a,b,\n1,2",
        "a,b\n1,2,",
    ] {
        gives(file, "", "0,0,1,2");
    }
    assert_eq!(
        answer("a", "my score\n7", ""),
        ("0,0,0,7".into(), "note: a: line 1 is taken as the header\n".into())
    );
    stops("Report\n\na,b\n1,2", "", "line 3 has 2 cells, line 1 has 1", "--skip");
    gives("Report\n\na,b\n1,2", "--skip 1", "0,0,1,2");
}

#[test]
fn a_first_row_with_faults_is_no_header() {
    for file in ["x,1\n2,3", "12x\n3", "NA,NA\n2,3", "#DIV/0!\n3", "#N/A,1\n2,3", "$1,$2\n2,3"] {
        stops(file, "", "line 1, column 1", "");
    }
    stops("a,b\n1,2", "--no-header", "line 1, column 1", "");
    gives("nan,inf\n2,3", "", "0,0,0,NaN 1,0,1,3");
}

#[test]
fn a_header_of_numbers_needs_an_option() {
    let file = "0,1,2\n0.1,0.9,0.5\n";
    stops(file, "", "line 1", "--header or --no-header");
    gives(file, "--header", "0,0,1,0.9");
    gives(file, "--no-header", "0,0,2,2 1,0,1,0.9");
    gives("0,1,2\n", "", "0,0,2,2");
}

#[test]
fn labels_of_rows_are_not_ranked() {
    gives(",a,b\n7,1,2\n8,4,3\n", "", "0,0,1,2 1,0,0,4");
    stops(",0,1\n7,1,2\n", "", "line 1", "--header");
    gives(",0,1\n7,1,2\n", "--header", "0,0,1,2");
    stops("name,a,b\nx,1,2\n", "", "line 2, column 1", "--row-labels");
    gives("name,a,b\nx,1,2\n", "--row-labels", "0,0,1,2");
    gives("x\ny\n", "--row-labels --no-header", "");
}

#[test]
fn a_comma_may_be_the_decimal_mark() {
    let file = "0,5\n0,25\n";
    stops(file, "", "line 1", "--decimal-comma");
    gives(file, "--decimal-comma", "0,0,0,0.5 1,0,0,0.25");
    gives(file, "--delimiter ;", "0,0,0,0.5 1,0,0,0.25");
    gives(file, "--delimiter ,", "0,0,1,5 1,0,1,25");
    stops("1,5\n2,05\n", "", "line 2", "--decimal-comma");
    stops("score\n1,5\n", "", "line 2", "--decimal-comma");
    assert!(answer("a", "1,5\n2,25\n", "").1.contains("--decimal-comma"));
    assert_eq!(answer("a", "1,5\n2,2.5\n", "").1, "");
    gives("0,5;1,234\n", "", "0,0,1,1.234");
    gives("\"0,5\",\"0,25\"\n", "", "0,0,0,0.5");
}

#[test]
fn a_minus_may_be_typeset() {
    gives("−3;−2,5e−1", "", "0,0,1,-0.25");
}

#[test]
fn thousands_are_not_taken_for_fractions() {
    stops("7;1,234\n", "", "line 1, column 2", "--decimal-comma");
    gives("7;1,234\n", "--decimal-comma --smallest", "0,0,1,1.234");
    for file in ["0,5;1.234", "1.234;0,5", "0.5;1,234", "7;1.234,5"] {
        stops(file, "", "line 1, column 2", "thousands");
    }
    stops("7;1.234", "--decimal-comma", "line 1, column 2", "thousands");
}

#[test]
fn an_empty_cell_needs_an_option() {
    stops("1.0,,3.0\n", "", "line 1, column 2", "the cell is empty");
    gives("1.0,,3.0\n", "--missing -inf", "0,0,2,3");
    gives("1.0,NA,3.0\n", "--missing nan", "0,0,1,NaN");
    // An empty last cell is a column if another line fills it or names it.
    stops("1,2,\n3,4,5\n", "", "line 1, column 3", "--missing");
    gives("a,b,c\n1,2,\n", "--missing 9", "0,0,2,9");
    gives("1,2,\n3,4,\n", "--missing 9", "0,0,1,2 1,0,1,4");
    gives("1\t2\n\t\n3\t4\n", "--missing 9", "0,0,1,2 1,0,0,9 2,0,1,4");
    assert!(answer("a", "1\t2\n\t\n3\t4\n", "").1.contains("line 2; with --missing"));
}

#[test]
fn large_integers_are_exact() {
    gives("9007199254740992,9007199254740993\n", "", "0,0,1,9007199254740993");
    gives("1e3,-9007199254740992,-9007199254740993.0", "--smallest", "0,0,2,-9007199254740993");
    gives("0,18446744073709551614,18446744073709551615", "", "0,0,2,18446744073709551615");
    gives("0.5,9007199254740992", "", "0,0,1,9007199254740992");
}

#[test]
fn large_integers_are_rounded_only_on_request() {
    for other in ["0.5", "nan", "inf", "1.5e18", "18446744073709551616"] {
        stops(format!("1;9007199254740993\n{other};1"), "", "line 1, column 2", "--floats");
    }
    stops("-1;18446744073709551615", "", "line 1, column 2", "--floats");
    stops("9".repeat(50), "", "line 1, column 1", "--floats");
    gives("0.5;9007199254740993", "--floats", "0,0,1,9007199254740992");
    stops("1e999;2e999", "", "line 1, column 1", "range");
}

#[test]
fn a_message_names_the_line_that_an_editor_shows() {
    for end in ["\n", "\r\n", "\r"] {
        stops("1,2\n\n\n3,x\n".replace('\n', end), "", "line 4, column 2: `x` is not a number", "");
        stops("# a\n1,2\n\n3\n".replace('\n', end), "", "line 4 has 1 cells, line 2 has 2", "");
        stops("1,2\n\n\"3,4\n5,6\n".replace('\n', end), "", "line 3: a quote", "");
    }
}

#[test]
fn a_message_quotes_an_excerpt() {
    stops("1|".repeat(400_000), "", "line 1, column 1: `1|1|", "|…`");
    stops("1,2\x1b[2J", "", "line 1, column 2: `2\\u{1b}[2J`", "");
}

#[test]
fn no_short_text_causes_a_panic() {
    let parts = ["", "0", "a", ",", "\t", " ", "\"", "\n", "\u{feff}"];
    for code in 0..parts.len().pow(3) {
        let file: String = (0..3).map(|place| parts[code / parts.len().pow(place) % parts.len()]).collect();
        for flags in ["", "--row-labels --missing 1 --delimiter space"] {
            run_into(&mut io::sink(), "a", file.as_bytes(), flags);
        }
    }
}
