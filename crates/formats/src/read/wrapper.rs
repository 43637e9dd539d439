//! Follows the JSON around an array of records, such as `{"data":[...]}`, without buffering it.

use jiter::Jiter;

/// Longer keys never match.
const MAX_KEY: usize = 4_096;

/// A boundary that a byte completes.
pub(super) enum Boundary {
    /// The array of records starts.
    Array,
    /// A top-level value ends.
    Document { has_array: bool },
}

/// The state outside the array of records.
#[derive(Debug, Default)]
pub(super) struct Wrapper {
    /// The keys that lead to the array.
    path: Vec<String>,
    depth: usize,
    /// The number of open containers, from the outermost, that lie on the path.
    matched: usize,
    /// The last string, with its quotes. Before a container in an object, it is the container's key.
    string: Vec<u8>,
    in_string: bool,
    escaped: bool,
    /// Whether a top-level value has started and not ended.
    pub is_open: bool,
    pub has_array: bool,
}

impl Wrapper {
    /// Starts between two top-level values, or inside the array.
    pub fn new(path: &[String], in_array: bool) -> Self {
        let depth = if in_array { path.len() } else { 0 };
        Self { path: path.to_vec(), depth, matched: depth, is_open: in_array, has_array: in_array, ..Self::default() }
    }

    /// Handles one byte. After [`Boundary::Array`], the next byte must be the one after the array's `]`.
    pub fn push(&mut self, byte: u8) -> Option<Boundary> {
        if self.in_string {
            self.string.extend((self.string.len() < MAX_KEY).then_some(byte));
            self.in_string = self.escaped || byte != b'"';
            self.escaped = !self.escaped && byte == b'\\';
            return None;
        }
        self.is_open |= !byte.is_ascii_whitespace() && byte != b',';
        match byte {
            b'"' => {
                self.string.clear();
                self.string.push(byte);
                self.in_string = true;
            }
            b'[' if self.depth == self.path.len() && self.is_on_path() => {
                self.has_array = true;
                return Some(Boundary::Array);
            }
            b'{' | b'[' => {
                self.matched += usize::from(byte == b'{' && self.is_on_path());
                self.depth += 1;
            }
            b'}' | b']' if self.depth > 0 => {
                self.depth -= 1;
                self.matched = self.matched.min(self.depth);
                if self.depth == 0 {
                    self.is_open = false;
                    return Some(Boundary::Document { has_array: std::mem::take(&mut self.has_array) });
                }
            }
            _ => {}
        }
        None
    }

    /// Returns `true` if a container that starts now lies on the path.
    fn is_on_path(&self) -> bool {
        let is_last_key = |key: &String| Jiter::new(&self.string).next_str().is_ok_and(|it| it == key);
        self.matched == self.depth && (self.depth == 0 || self.path.get(self.depth - 1).is_some_and(is_last_key))
    }
}
