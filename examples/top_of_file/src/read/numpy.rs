//! Reads `.npy` files, and the archives of them that are `.npz` files.

use super::choose::choose;
use crate::error::ReadError;
use crate::table::{Entry, Shape, Table, zeros};
use cluster_topk::half::f16;
use ndarray::{ArrayViewMut, IxDyn};
use npyz::{DType, NpyFile, NpyHeader, Order, TypeChar};
use py_literal::Value;
use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Seek};
use zip::ZipArchive;

/// The longest header, as for `numpy.load`.
const HEADER_BYTES: u32 = 10_000;

/// Reads the array called `name`, or the only one.
pub(super) fn npz(reader: impl Read + Seek, name: Option<&str>) -> Result<Table, ReadError> {
    let mut archive = ZipArchive::new(reader)?;
    let mut arrays = BTreeMap::new();
    for (index, name) in archive.file_names().enumerate() {
        arrays.extend(name?.strip_suffix(".npy").map(|name| (name.to_owned(), index)));
    }
    if arrays.is_empty() {
        return Err(ReadError::NoArray);
    }
    let file = archive.by_index(*choose(&arrays, name, |_| String::new())?)?;
    let bytes = file.size();
    let mut file = BufReader::new(file);
    let table = npy(&mut file, bytes)?;
    // The checksum is compared at the end.
    io::copy(&mut file, &mut io::sink())?;
    Ok(table)
}

/// Reads the array of a file of `bytes` bytes.
pub(super) fn npy(reader: impl Read, bytes: u64) -> Result<Table, ReadError> {
    let mut reader = reader.take(bytes);
    let header = header(&mut reader).map_err(|e| ReadError::Header(e.to_string()))?;
    let shape = Shape::new(header.shape())?;
    let DType::Plain(element) = header.dtype() else {
        return Err(ReadError::Type(header.dtype().descr()));
    };
    let (kind, size) = (element.type_char(), element.size_field());
    // Before anything is allocated: the header may announce any number. Pickled objects have no fixed size.
    let required = header.len().saturating_mul(size).saturating_add(bytes - reader.limit());
    if required > bytes && !header.uses_pickled_array() {
        return Err(ReadError::Truncated { required, given: bytes });
    }
    let file = NpyFile::with_header(header, reader);
    let entries = match (kind, size) {
        (TypeChar::Uint, 1) => entries::<u8>(file)?.into(),
        (TypeChar::Uint, 2) => entries::<u16>(file)?.into(),
        (TypeChar::Uint, 4) => entries::<u32>(file)?.into(),
        (TypeChar::Uint, 8) => entries::<u64>(file)?.into(),
        (TypeChar::Int, 1) => entries::<i8>(file)?.into(),
        (TypeChar::Int, 2) => entries::<i16>(file)?.into(),
        (TypeChar::Int, 4) => entries::<i32>(file)?.into(),
        (TypeChar::Int, 8) => entries::<i64>(file)?.into(),
        (TypeChar::Float, 2) => entries::<f16>(file)?.into(),
        (TypeChar::Float, 4) => entries::<f32>(file)?.into(),
        (TypeChar::Float, 8) => entries::<f64>(file)?.into(),
        _ => return Err(ReadError::Type(element.to_string())),
    };
    Ok(Table { shape, entries })
}

/// Reads the header by npyz, after checking what npyz trusts: its length, its nesting and the product of its
/// shape.
fn header(mut reader: impl Read) -> Result<NpyHeader, Box<dyn std::error::Error>> {
    // Six bytes of magic, two of version, and the length of the text: two bytes in version 1, later four.
    let mut start = [0; 12];
    reader.read_exact(&mut start[..8])?;
    let start_bytes = if start[6] == 1 { 10 } else { 12 };
    reader.read_exact(&mut start[8..start_bytes])?;
    let length = u32::from_le_bytes([start[8], start[9], start[10], start[11]]);
    if !start.starts_with(b"\x93NUMPY") || length > HEADER_BYTES {
        return Err("it is not that of a .npy file".into());
    }
    let mut text = vec![0; length as usize];
    reader.read_exact(&mut text)?;
    // An array of numbers has two brackets. The parser's time is exponential in their depth.
    if text.iter().filter(|byte| b"{[(".contains(byte)).count() > 4 {
        return Err("it describes records: an array of plain numbers is required".into());
    }
    let fields: Value = str::from_utf8(&text)?.trim_end().parse()?;
    for (_, value) in fields.as_dict().into_iter().flatten() {
        if let Value::Tuple(sizes) | Value::List(sizes) = value {
            let sizes = sizes.iter().filter_map(|size| size.as_integer()?.try_into().ok());
            Shape::new(&sizes.chain([1]).collect::<Vec<u64>>())?;
        }
    }
    Ok(NpyHeader::from_reader(start[..start_bytes].chain(&text[..]))?)
}

/// The entries row by row, whatever their order in the file.
fn entries<K: Entry + npyz::Deserialize>(file: NpyFile<impl Read>) -> Result<Vec<K>, ReadError> {
    let mut entries = zeros(file.len() as usize)?;
    let sizes: Vec<_> = file.shape().iter().map(|&size| size as usize).collect();
    let mut places =
        ArrayViewMut::from_shape(IxDyn(&sizes), &mut entries).map_err(|_| ReadError::TooLarge)?;
    if file.order() == Order::Fortran {
        places = places.reversed_axes();
    }
    let data = file.data().map_err(|e| ReadError::Header(e.to_string()))?;
    for (place, entry) in places.into_iter().zip(data) {
        *place = entry?;
    }
    Ok(entries)
}
