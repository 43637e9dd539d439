//! The validated options of the sources that read one pipeline.

use std::path::PathBuf;

use squall::{Column, DataType, Secret};
use squall_proto::v1;
use squall_types::contract::ResultRead;
use squall_types::topology::Checked;
use tonic::transport::Endpoint;
use xxhash_rust::xxh3::xxh3_64;

/// The result that one source reads.
#[derive(Clone, Debug)]
pub(super) struct Table {
    pub id: String,
    /// The name that identifies the source in positions. It stays the same when the source is renamed.
    pub stored_name: String,
    pub result: String,
    /// The result's column and the declared type of each field.
    pub columns: Vec<Column>,
    /// The positions of the key's fields.
    pub key: Vec<usize>,
    pub accept_reset: Option<String>,
}

impl Table {
    /// Returns `true` if the result has at most one row. [`check`](Self::check) refuses any other without a key.
    pub fn is_single_row(&self) -> bool {
        self.key.is_empty()
    }

    /// Returns a hash of all that the source's stored rows depend on. Positions store it, so it must not change.
    pub fn fingerprint(&self) -> String {
        let columns = Vec::from_iter(self.columns.iter().map(|it| format!("{} {}", it.name, it.data_type)));
        let text = format!("{} from {}: {} by {:?}", self.stored_name, self.result, columns.join(", "), self.key);
        format!("{:016x}", xxh3_64(text.as_bytes()))
    }

    /// Describes the part of the result that the source depends on.
    pub fn read(&self, pipeline: &str) -> ResultRead {
        ResultRead {
            pipeline: pipeline.to_owned(),
            result: self.result.clone(),
            columns: self.columns.clone(),
            key: self.key.iter().map(|field| self.columns[*field].name.clone()).collect(),
        }
    }

    /// Checks that the result has the declared columns and key. It may have more columns.
    pub fn check(&self, info: &v1::ResultInfo) -> Result<(), String> {
        let name = format!("{}.{}", info.pipeline, info.name);
        let id = &self.id;

        for column in &self.columns {
            let Some(found) = info.columns.iter().find(|it| it.name == column.name) else {
                let known = Vec::from_iter(info.columns.iter().map(|it| it.name.as_str())).join(", ");
                return Err(format!("`{name}` has no column `{}`; give `{id}` fields from: {known}", column.name));
            };

            let is_readable =
                |own: DataType| own == column.data_type || own.is_decimal() && column.data_type.is_decimal();
            if !found.r#type.parse().is_ok_and(is_readable) {
                return Err(format!("`{}` of `{name}` is {:?}; declare that type in `{id}`", found.name, found.r#type));
            }
        }

        let is_in_key = |name: &String| self.key.iter().any(|field| self.columns[*field].name == *name);
        if info.identity.len() == self.key.len() && info.identity.iter().all(is_in_key) {
            return Ok(());
        }

        if info.identity.is_empty() {
            return Err(format!("`{name}` has at most one row, and no key; remove the `key` of `{id}`"));
        }
        Err(format!(
            "the columns {:?} identify a row of `{name}`; list them in the `fields` and as the `key` of `{id}`",
            info.identity
        ))
    }
}

/// The sources that share a subscription.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub pipeline: String,
    pub url: Option<String>,
    pub ca_file: Option<PathBuf>,
    pub token: Option<Secret>,
    pub tables: Vec<Table>,
}

impl Plan {
    /// Returns the plan with the stored names that its sources have in `topology`.
    pub fn within(&self, topology: &Checked) -> Self {
        let mut plan = self.clone();
        for table in &mut plan.tables {
            if let Some(index) = topology.index_of(&table.id.as_str().into()) {
                topology.component(index).stored_name().clone_into(&mut table.stored_name);
            }
        }
        plan
    }

    /// Returns the number of fields of the widest source.
    pub fn columns(&self) -> usize {
        self.tables.iter().map(|table| table.columns.len()).max().unwrap_or(0)
    }

    /// Returns the number of values in a row: the columns, the source's index if there are several, and the change.
    pub fn width(&self) -> usize {
        self.columns() + usize::from(self.tables.len() > 1) + 1
    }
}

/// Parses a URL that has one or more addresses.
pub(super) fn endpoints(url: &str) -> Result<Vec<Endpoint>, String> {
    let invalid = || "write it as http://HOST:PORT or https://HOST:PORT, with commas before further masters".to_owned();
    let (scheme, addresses) =
        url.split_once("://").filter(|it| ["http", "https"].contains(&it.0)).ok_or_else(invalid)?;

    let mut endpoints = Vec::new();
    for address in addresses.trim_end_matches('/').split(',').map(str::trim) {
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}")).map_err(|_| invalid())?;
        if endpoint.uri().port().is_none() || address.contains(['/', '@', '?', '#']) {
            return Err(invalid());
        }
        endpoints.push(endpoint);
    }
    Ok(endpoints)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_must_be_the_identity_of_the_result() {
        let check = |key: &[usize], identity: &[&str]| {
            let table = Table {
                id: "copy".to_owned(),
                stored_name: "copy".to_owned(),
                result: "totals".to_owned(),
                columns: vec![Column::new("shop", DataType::Int), Column::new("day", DataType::Int)],
                key: key.to_vec(),
                accept_reset: None,
            };
            let column = |name: &str| v1::ResultColumn { name: name.to_owned(), r#type: "int".to_owned() };

            table.check(&v1::ResultInfo {
                columns: vec![column("shop"), column("day")],
                identity: identity.iter().map(|name| (*name).to_owned()).collect(),
                ..Default::default()
            })
        };

        assert_eq!(check(&[], &[]), Ok(()));
        assert_eq!(check(&[1, 0], &["shop", "day"]), Ok(()));
        assert!(check(&[0], &[]).unwrap_err().contains("remove the `key`"));

        for key in [&[][..], &[1], &[0, 1]] {
            assert!(check(key, &["shop"]).unwrap_err().contains("[\"shop\"] identify a row"), "{key:?}");
        }
    }

    #[test]
    fn a_url_lists_addresses_with_ports() {
        let parsed = endpoints("https://a:1, [::1]:2/").unwrap();
        assert_eq!(Vec::from_iter(parsed.iter().map(|it| it.uri().to_string())), ["https://a:1/", "https://[::1]:2/"]);

        for url in ["a:1", "grpc://a:1", "http://a", "http://a:1,", "http://me:secret@a:1", "http://a:1,http://b:2"] {
            assert!(endpoints(url).is_err(), "{url}");
        }
    }
}
