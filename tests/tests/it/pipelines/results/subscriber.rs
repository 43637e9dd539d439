//! A subscriber that keeps a copy of the bank's balances, and hangs up at random.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use serde_json::Value;
use squall_tests::whole::Member;

use super::curl;

#[derive(Default)]
pub struct Subscriber {
    pub balances: BTreeMap<i64, i64>,
    /// The cause of each reset.
    pub resets: Vec<String>,
    position: String,
}

impl Subscriber {
    /// Reads up to `events` events, and applies the steps that are complete.
    pub fn follow(&mut self, master: &Member, events: usize) {
        let mut request = curl(master, &format!("/bank/balances/changes?position={}", self.position));
        let mut child = request.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);

        let mut step = Vec::new();
        for _ in 0..events {
            let event = Vec::from_iter(lines.by_ref().take_while(|line| !line.is_empty()));
            let field = |name: &str| event.iter().find_map(|line| line.strip_prefix(name)).map(str::trim);
            let Some((kind, data)) = field("event:").zip(field("data:")) else { break };
            // The stream can end inside an event.
            let Ok(data) = serde_json::from_str::<Value>(data) else { break };

            match kind {
                "commit" => self.commit(&std::mem::take(&mut step), &data),
                "reset" | "changes" => step.push(data),
                "ping" => break,
                _ => {}
            }
        }

        child.kill().unwrap();
        child.wait().unwrap();
    }

    fn commit(&mut self, step: &[Value], commit: &Value) {
        let number = |row: &Value, name: &str| row[name].as_i64().unwrap();
        for event in step {
            if let Some(cause) = event["cause"].as_str() {
                self.resets.push(cause.to_owned());
                self.balances.clear();
                continue;
            }
            for row in event["deletions"].as_array().unwrap() {
                self.balances.remove(&number(row, "account"));
            }
            for row in event["upserts"].as_array().unwrap() {
                self.balances.insert(number(row, "account"), number(row, "cents"));
            }
        }

        commit["position"].as_str().unwrap().clone_into(&mut self.position);
        assert_eq!(self.balances.values().sum::<i64>(), 0, "at {}: {:?}", self.position, self.balances);
    }
}
