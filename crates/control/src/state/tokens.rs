//! Applies the commands that create and revoke tokens.

use super::topologies::check_limit;
use super::{CommandResult, Reply, State};
use crate::command::NewToken;
use crate::{EventKind, Limit, Refusal, Token, TokenId};

/// The maximum number of tokens in a cluster.
const MAX_TOKENS: usize = 10_000;

impl State {
    pub(super) fn create_token(&mut self, new: &NewToken, results: &[String]) -> CommandResult {
        if self.tokens.get(new.id).is_some() || self.tokens.by_hash(&new.hash).is_some() {
            return Err(Refusal::TokenTaken(new.id));
        }
        check_limit(Limit::Tokens, self.tokens.len() + 1, MAX_TOKENS)?;
        let token = Token {
            user: new.user.clone(),
            role: new.role,
            hash: new.hash,
            created_at: self.now,
            expires_at: new.expires_at,
            revision: self.revision,
            results: results.to_vec(),
        };
        self.tokens.insert(new.id, token);
        Ok((Reply::Done, vec![EventKind::TokenCreated { id: new.id, user: new.user.clone(), role: new.role }]))
    }

    pub(super) fn revoke_token(&mut self, id: TokenId) -> CommandResult {
        let token = self.tokens.remove(id).ok_or(Refusal::UnknownToken(id))?;
        Ok((Reply::Done, vec![EventKind::TokenRevoked { id, user: token.user }]))
    }
}
