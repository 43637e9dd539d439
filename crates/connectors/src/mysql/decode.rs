//! Converts the values of a query's result to the types of a lookup table's fields.

use mysql_async::Value as Cell;
use mysql_async::consts::ColumnType;
use squall::{DataType, Value};
use squall_formats::{parse_json, parse_text};

/// Converts a value of a column that has the type `column` on the server. Nothing is rounded.
pub(super) fn value(cell: Cell, column: ColumnType, field: DataType) -> Result<Value, String> {
    let text = match (cell, field) {
        (Cell::NULL, _) => return Ok(Value::Null),
        (Cell::Bytes(bytes), DataType::Bytes) => return Ok(Value::Bytes(bytes.into())),
        (Cell::Bytes(bits), _) if column == ColumnType::MYSQL_TYPE_BIT => {
            let number = bits.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte));
            return value(Cell::UInt(number), ColumnType::MYSQL_TYPE_LONGLONG, field);
        }
        (_, DataType::Bytes) => return Err("it is no string; declare another type than `bytes`".to_owned()),
        // BOOLEAN is an integer type.
        (Cell::Int(number), DataType::Bool) => return Ok(Value::Bool(number != 0)),
        (Cell::UInt(number), DataType::Bool) => return Ok(Value::Bool(number != 0)),
        (Cell::Int(number), _) => number.to_string(),
        (Cell::UInt(number), _) => number.to_string(),
        (Cell::Float(number), _) => number.to_string(),
        (Cell::Double(number), _) => number.to_string(),
        (Cell::Bytes(bytes), _) => String::from_utf8(bytes).map_err(|_| "it is not UTF-8; declare it as `bytes`")?,
        (Cell::Date(year, month, day, hour, minute, second, micros), _) => {
            let date = format!("{year:04}-{month:02}-{day:02}");
            let is_date = field == DataType::Date || column == ColumnType::MYSQL_TYPE_DATE;
            if is_date { date } else { format!("{date} {}", time(hour.into(), minute, second, micros)) }
        }
        (Cell::Time(is_negative, days, hours, minutes, seconds, micros), _) => {
            let sign = if is_negative { "-" } else { "" };
            format!("{sign}{}", time(days * 24 + u32::from(hours), minutes, seconds, micros))
        }
    };

    if field.base() == DataType::Json || field.item().is_some() {
        parse_json(&text, field)
    } else {
        parse_text(&text, field)
    }
}

fn time(hours: u32, minutes: u8, seconds: u8, micros: u32) -> String {
    let fraction = if micros == 0 { String::new() } else { format!(".{micros:06}") };
    format!("{hours:02}:{minutes:02}:{seconds:02}{fraction}")
}
