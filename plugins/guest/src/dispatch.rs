//! Decodes calls for a recipe and encodes its results. The host, the bench and simulators all use
//! these functions.

use crate::{Args, Failure, Json, Outcome, Park, Recipe};

/// The encoded result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Encoded {
    /// The answer.
    Reply(Vec<u8>),
    /// The call is parked, and its answer follows later.
    Park(Park),
}

/// Calls a method.
///
/// # Errors
/// The recipe's failure, or `BadArguments` if the arguments can't be decoded or the method doesn't
/// take all of them.
pub fn call<R: Recipe>(method: &str, args: &[u8]) -> Result<Encoded, Failure> {
    if let Some(reply) = R::call_bytes(method, args) {
        return Ok(Encoded::Reply(reply?.encode()));
    }
    let mut args = Args::decode_with(args, R::opaque(method))?;
    let outcome = R::call(method, &mut args)?;
    args.finish()?;
    Ok(match outcome {
        Outcome::Reply(reply) => Encoded::Reply(reply.encode()),
        Outcome::Park(park) => Encoded::Park(park),
    })
}

/// Runs a query.
///
/// # Errors
/// The same as for [`call`].
pub fn query<R: Recipe>(method: &str, args: &[u8]) -> Result<Json, Failure> {
    let mut args = Args::decode(args)?;
    let answer = R::query(method, &mut args)?;
    args.finish()?;
    Ok(answer)
}
