//! Reads the three formats.

use crate::error::ReadError;
use crate::table::{Entries, Shape, Table};
use cluster_topk::half::{bf16, f16};
use indicatif::{ProgressBar, ProgressStyle};
use npyz::{DType, NpyFile, NpyHeader, Order, TypeChar};
use safetensors::Dtype;
use safetensors::tensor::Metadata;
use std::fmt::Write;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

/// Files of so many bytes take long enough for a progress bar.
const LARGE: u64 = 64 << 20;

/// Reads a file in the format that its name says.
pub(crate) fn file(path: &Path, tensor: Option<&str>) -> Result<Table, ReadError> {
    let format = path.extension().and_then(|extension| extension.to_str());
    if tensor.is_some() && matches!(format, Some("csv" | "npy")) {
        return Err(ReadError::OneArray);
    }
    let file = File::open(path)?;
    let bytes = file.metadata()?.len();
    // Standard error gets the bar, if it is a terminal.
    let progress = if bytes < LARGE { ProgressBar::hidden() } else { ProgressBar::new(bytes) };
    let style = ProgressStyle::with_template("reading {wide_bar} {bytes} of {total_bytes}");
    progress.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let reader = BufReader::with_capacity(1 << 20, progress.wrap_read(file));
    let table = match format {
        Some("csv") => csv(reader),
        Some("npy") => npy(reader, bytes),
        Some("safetensors") => safetensors(reader, bytes, tensor),
        _ => Err(ReadError::UnknownFormat),
    };
    progress.finish_and_clear();
    table
}

/// Reads numbers; the reader itself refuses rows of unequal length.
pub(crate) fn csv(reader: impl Read) -> Result<Table, ReadError> {
    let mut reader = csv::ReaderBuilder::new().has_headers(false).trim(csv::Trim::All).from_reader(reader);
    let (mut rows, mut columns, mut entries) = (0, 0, Vec::<f64>::new());
    for record in reader.records() {
        let record = record?;
        rows += 1;
        columns = record.len() as u64;
        for (column, text) in record.iter().enumerate() {
            entries.push(text.parse().map_err(|_| ReadError::NotANumber {
                // Blank lines before a record count as part of it.
                line: record.position().map_or(rows, csv::Position::line),
                column: column + 1,
                text: text.into(),
            })?);
        }
    }
    Ok(Table { shape: Shape::new(&[rows, columns])?, entries: entries.into() })
}

/// Reads an array from a `.npy` file of `bytes` bytes.
pub(crate) fn npy(mut reader: impl BufRead + Seek, bytes: u64) -> Result<Table, ReadError> {
    let header = NpyHeader::from_reader(&mut reader).map_err(|e| ReadError::Header(e.to_string()))?;
    let shape = header.shape().to_vec();
    if header.order() == Order::Fortran && shape.iter().filter(|&&size| size > 1).count() > 1 {
        return Err(ReadError::ColumnByColumn);
    }
    let DType::Plain(element) = header.dtype() else {
        return Err(ReadError::Type(header.dtype().descr()));
    };
    let (kind, size) = (element.type_char(), element.size_field());
    let start = reader.stream_position()?;
    // Before anything is allocated: the header may announce any number.
    check_length(start, &shape, size, bytes)?;
    let file = NpyFile::with_header(header, reader);
    let entries = match (kind, size) {
        (TypeChar::Uint, 1) => file.into_vec::<u8>()?.into(),
        (TypeChar::Uint, 2) => file.into_vec::<u16>()?.into(),
        (TypeChar::Uint, 4) => file.into_vec::<u32>()?.into(),
        (TypeChar::Uint, 8) => file.into_vec::<u64>()?.into(),
        (TypeChar::Int, 1) => file.into_vec::<i8>()?.into(),
        (TypeChar::Int, 2) => file.into_vec::<i16>()?.into(),
        (TypeChar::Int, 4) => file.into_vec::<i32>()?.into(),
        (TypeChar::Int, 8) => file.into_vec::<i64>()?.into(),
        (TypeChar::Float, 2) => file.into_vec::<f16>()?.into(),
        (TypeChar::Float, 4) => file.into_vec::<f32>()?.into(),
        (TypeChar::Float, 8) => file.into_vec::<f64>()?.into(),
        _ => return Err(ReadError::Type(element.to_string())),
    };
    Ok(Table { shape: Shape::new(&shape)?, entries })
}

/// Whether a file of `bytes` bytes holds an array of this shape from byte `start` on.
fn check_length(start: u64, shape: &[u64], size: u64, bytes: u64) -> Result<(), ReadError> {
    let data = shape.iter().try_fold(size, |product, &size| product.checked_mul(size));
    let required = data.and_then(|data| data.checked_add(start));
    let required = required.ok_or(ReadError::TooLarge)?;
    if required > bytes { Err(ReadError::Truncated { required, given: bytes }) } else { Ok(()) }
}

/// Reads one tensor of a `.safetensors` file of `bytes` bytes, and skips the others.
///
/// The file holds the length of the header, the header, and the tensors. The library checks that the header fits itself.
pub(crate) fn safetensors(
    mut reader: impl Read + Seek,
    bytes: u64,
    name: Option<&str>,
) -> Result<Table, ReadError> {
    let truncated = |required| ReadError::Truncated { required, given: bytes };
    let mut length = [0; 8];
    if bytes < 8 {
        return Err(truncated(8));
    }
    reader.read_exact(&mut length)?;
    let start = u64::from_le_bytes(length).saturating_add(8);
    if start > bytes {
        return Err(truncated(start));
    }
    let mut header = vec![0; (start - 8) as usize];
    reader.read_exact(&mut header)?;
    let header: Metadata = serde_json::from_slice(&header).map_err(|e| ReadError::Header(e.to_string()))?;
    let required = start.saturating_add(header.data_len() as u64);
    if required > bytes {
        return Err(truncated(required));
    }

    let names = header.offset_keys();
    let name = match (name, names.as_slice()) {
        (Some(name), _) => name,
        (None, [only]) => only,
        (None, _) => return Err(ReadError::TensorNotNamed { tensors: list(&header) }),
    };
    let Some(tensor) = header.info(name) else {
        return Err(ReadError::NoSuchTensor { name: name.into(), tensors: list(&header) });
    };
    let (from, to) = tensor.data_offsets;
    reader.seek(SeekFrom::Start(start + from as u64))?;
    let mut data = vec![0; to - from];
    // In parts, so that the progress bar moves.
    for part in data.chunks_mut(1 << 20) {
        reader.read_exact(part)?;
    }

    macro_rules! entries {
        ($entry:ty) => {
            data.as_chunks().0.iter().map(|&bytes| <$entry>::from_le_bytes(bytes)).collect::<Vec<_>>().into()
        };
    }
    let entries: Entries = match tensor.dtype {
        Dtype::U8 => data.into(),
        Dtype::U16 => entries!(u16),
        Dtype::U32 => entries!(u32),
        Dtype::U64 => entries!(u64),
        Dtype::I8 => entries!(i8),
        Dtype::I16 => entries!(i16),
        Dtype::I32 => entries!(i32),
        Dtype::I64 => entries!(i64),
        Dtype::F16 => entries!(f16),
        Dtype::BF16 => entries!(bf16),
        Dtype::F32 => entries!(f32),
        Dtype::F64 => entries!(f64),
        other => return Err(ReadError::Type(other.to_string())),
    };
    let shape: Vec<u64> = tensor.shape.iter().map(|&size| size as u64).collect();
    Ok(Table { shape: Shape::new(&shape)?, entries })
}

/// A line for each tensor, by name.
fn list(header: &Metadata) -> String {
    let mut tensors: Vec<_> = header.tensors().into_iter().collect();
    if tensors.is_empty() {
        return " none".into();
    }
    tensors.sort_by(|a, b| a.0.cmp(&b.0));
    tensors.iter().fold(":".into(), |mut lines, (name, tensor)| {
        let _ = write!(lines, "\n  {name}  {} {:?}", tensor.dtype, tensor.shape);
        lines
    })
}
