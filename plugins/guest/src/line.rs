//! A line of waiters: first come, first served.
//!
//! Each waiting call has an ephemeral znode, which is named `q` and the call's id. Its folder can
//! contain other znodes too. So one read finds the head of the line, however long it is, and a
//! waiter is removed when its session ends. The call is parked under a tag made of its folder and
//! owner, so one more read finds the place of a repeated acquire.
//!
//! Not here: what the calls wait for. A recipe looks at [`head`], decides, and removes the waiter
//! with [`leave`].

use crate::{
    calls, context, names::digits, tree, CallId, Child, Failure, Json, Lifetime, Opaque, Outcome,
    Owner, Park, Parked, TreeError,
};

/// A waiting call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiter {
    /// The name of its znode.
    pub name: String,
    /// The parked call.
    pub call: CallId,
    /// The owner that waits.
    pub owner: Owner,
    /// The field behind [`Waiter::request`], under its name of 0.1.0.
    pub wish: Json,
    /// Size of the znode's data, in bytes.
    pub size: usize,
}

impl Waiter {
    /// Returns the request, as it was given to [`join`], with the call and its owner.
    #[must_use]
    pub fn request(&self) -> &Json {
        &self.wish
    }
}

/// Returns the name of a waiter's znode.
#[must_use]
pub fn name(call: CallId) -> String {
    ["q", &digits(call, 20)].concat()
}

/// Returns the tag of an owner's parked call.
#[must_use]
pub fn tag(folder: &str, owner: &Owner) -> String {
    [folder, "/", &owner.name()].concat()
}

/// Returns the parked call with which this owner waits in the folder.
#[must_use]
pub fn find(folder: &str, owner: &Owner) -> Option<Parked> {
    calls::list(Some(&tag(folder, owner)), None, 1).pop()
}

/// Adds the current call to the end of the lines in these folders. Returns the name of its znode,
/// for [`park`].
///
/// # Errors
/// The tree's errors.
pub fn join(folders: &[String], owner: &Owner, request: &Json) -> Result<String, Failure> {
    let call = context::zxid();
    let name = name(call);
    enqueue(&name, call, folders, owner, request)?;
    Ok(name)
}

/// Does the same with a name from the recipe, which determines the place in the lines.
///
/// # Errors
/// The tree's errors.
pub fn join_as(
    name: &str,
    folders: &[String],
    owner: &Owner,
    request: &Json,
) -> Result<(), Failure> {
    enqueue(name, context::zxid(), folders, owner, request)
}

fn enqueue(
    name: &str,
    call: CallId,
    folders: &[String],
    owner: &Owner,
    request: &Json,
) -> Result<(), Failure> {
    let mut data = request.clone();
    data.set("call", call);
    data.set("owner", owner.name());
    let data = data.encode();
    for folder in folders {
        tree::create(&[folder, "/", name].concat(), &data, Lifetime::Ephemeral(owner.session))?;
    }
    Ok(())
}

/// Parks the current call. Its note says where it waits, for [`waits_in`] and for a repeated
/// acquire.
#[must_use]
pub fn park(folders: &[String], owner: &Owner, name: &str, deadline_ms: Option<u64>) -> Outcome {
    let folders_json: Vec<Json> = folders.iter().map(|folder| folder.as_str().into()).collect();
    let note = crate::object([("in", folders_json.into()), ("name", name.into())]).encode();
    let tag = tag(folders.first().map_or("", String::as_str), owner);
    Outcome::Park(Park { tag, deadline_ms, note })
}

/// Returns where a parked call waits: the name of its znode, and the folders.
///
/// # Errors
/// `Internal` if the note wasn't created by [`park`].
pub fn waits_in(note: &[u8]) -> Result<(String, Vec<String>), Failure> {
    let note = Json::stored(note)?;
    let folders = note.get("in").as_list().unwrap_or_default();
    let folders = folders.iter().filter_map(|folder| Some(folder.as_text()?.to_owned())).collect();
    Ok((note.get("name").as_text().unwrap_or_default().to_owned(), folders))
}

/// Returns the folder of a znode that was removed with its session.
#[must_use]
pub fn folder_of(removed: &Child) -> Option<String> {
    removed.name.rsplit_once('/').map(|(folder, _)| folder.into())
}

/// Returns the first waiter.
///
/// # Errors
/// The tree's errors, and `Internal` if the znode isn't a waiter's.
pub fn head(folder: &str) -> Result<Option<Waiter>, Failure> {
    Ok(list(folder, None, 1)?.pop())
}

/// Returns the znode of the first waiter without decoding it, so that a recipe can first see
/// whether it has the fuel.
///
/// # Errors
/// The tree's errors.
pub fn head_znode(folder: &str) -> Result<Option<Child>, Failure> {
    match tree::scan(folder, Some("q"), 1) {
        Err(TreeError::NoNode) => Ok(None),
        found => Ok(found?.pop().filter(|child| child.name.starts_with('q'))),
    }
}

/// Returns the name of the first waiter's znode. This costs the same for every size of its request.
///
/// # Errors
/// The tree's errors.
pub fn head_name(folder: &str) -> Result<Option<String>, Failure> {
    match tree::children(folder, Some("q"), 1) {
        Err(TreeError::NoNode) => Ok(None),
        found => Ok(found?.pop().filter(|name| name.starts_with('q'))),
    }
}

/// Returns at most `limit` waiters in their order, starting after the one with this name.
///
/// # Errors
/// The same as for [`head`].
pub fn list(folder: &str, after: Option<&str>, limit: u32) -> Result<Vec<Waiter>, Failure> {
    let found = match tree::scan(folder, Some(after.unwrap_or("q")), limit) {
        Err(TreeError::NoNode) => return Ok(Vec::new()),
        other => other?,
    };
    let ours = found.into_iter().take_while(|child| child.name.starts_with('q'));
    ours.map(|child| waiter(&child.name, &child.node.data)).collect()
}

/// Decodes a waiter's znode.
///
/// # Errors
/// `Internal` if the znode isn't a waiter's.
pub fn waiter(name: &str, data: &[u8]) -> Result<Waiter, Failure> {
    waiter_with(name, data, &[])
}

/// As [`waiter`], but the opaque fields of the request are only copied.
///
/// # Errors
/// The same as for [`waiter`].
pub fn waiter_with(name: &str, data: &[u8], opaque: Opaque) -> Result<Waiter, Failure> {
    let request = Json::stored_with(data, opaque)?;
    let read = || {
        let owner = Owner::parse(request.get("owner").as_text()?)?;
        Some((request.get("call").as_u64()?, owner))
    };
    let (call, owner) =
        read().ok_or_else(|| Failure::internal("a waiter's znode can't be decoded"))?;
    Ok(Waiter { name: name.into(), call, owner, wish: request, size: data.len() })
}

/// Removes a waiter from its lines. Missing znodes are no error: the server has removed them with
/// their session.
///
/// # Errors
/// The tree's errors.
pub fn leave(name: &str, folders: &[String]) -> Result<(), Failure> {
    for folder in folders {
        match tree::delete(&[folder, "/", name].concat(), None) {
            Ok(()) | Err(TreeError::NoNode) => {}
            Err(other) => return Err(other.into()),
        }
    }
    Ok(())
}

/// Gives the place of a waiting call to the current one, because its owner has repeated the request
/// in a new call. The older call fails with `Conflict`.
///
/// # Errors
/// The tree's errors.
pub fn take_over(old: &Parked, deadline_ms: Option<u64>) -> Result<Outcome, Failure> {
    let (name, folders) = waits_in(&old.note)?;
    let paths: Vec<String> = folders.iter().map(|folder| [folder, "/", &name].concat()).collect();

    // A waiter has the same data in all its lines.
    if let Some(first) = paths.first() {
        let mut data = Json::stored_fields(&tree::get(first)?.data)?;
        data.set("call", context::zxid());
        let data = data.encode();
        for path in &paths {
            tree::set(path, &data, None)?;
        }
    }

    calls::complete(
        old.id,
        Err(Failure::conflict("the same holder has asked again; that call has this one's place")),
    );
    Ok(Outcome::Park(Park { tag: old.tag.clone(), deadline_ms, note: old.note.clone() }))
}
