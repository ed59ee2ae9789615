//! The settings of users: one document for each app and user, into which the changes of all devices
//! are merged.
//!
//! State: `documents/<app>/<user>` has a document, `schemas/<app>` the JSON Schema of an app, and
//! `recipes/<app>` the name of the instance that has the app's documents instead of this one.
//!
//! Promises (docs/recipes/settings.md): a change is applied at most once; erasing leaves no znode.
//! Not here: the rules of merging (`core/settings`); permissions and schemas, which the node checks
//! before it calls `sync`.

use quorate_guest::{
    Args, Descriptor, Failure, Json, Lifetime, Method, Opaque, Outcome, Recipe, TreeError, context,
    export, object, tree,
};
use quorate_settings::{
    DOCUMENTS, Document, Moment, RECIPES, Request, SCHEMA_MAX_BYTES, SCHEMAS, Verdict,
};

/// The recipe `settings`.
#[derive(Debug)]
pub struct Settings;
export!(Settings);

const METHODS: &[Method] = &[
    Method::call("sync", "a binary request of a node -> outdated?"),
    Method::call("erase", "app, user -> erased"),
    Method::call("set-schema", "app, schema? -> {}; without schema: removes it"),
    Method::call("set-recipe", "app, instance? -> {}; without instance: this one"),
];

impl Recipe for Settings {
    fn describe() -> Descriptor {
        Descriptor {
            name: "settings",
            version: "1.0.0",
            state_version: 1,
            min_state_version: 1,
            methods: METHODS,
            wants: &[],
            session_closed: None,
        }
    }

    fn init() -> Result<(), Failure> {
        Ok([DOCUMENTS, SCHEMAS, RECIPES].into_iter().try_for_each(tree::ensure)?)
    }

    fn opaque(_method: &str) -> Opaque {
        &["schema"]
    }

    fn call_bytes(method: &str, args: &[u8]) -> Option<Result<Json, Failure>> {
        (method == "sync").then(|| sync(args))
    }

    fn call(method: &str, args: &mut Args) -> Result<Outcome, Failure> {
        let app = args.key("app")?;
        let reply = match method {
            "erase" => {
                let user = args.text("user")?;
                erase(&app, &args.need("user", user)?)?
            }
            "set-schema" => {
                let schema = args.bounded("schema", SCHEMA_MAX_BYTES)?;
                replace(&[SCHEMAS, &app].join("/"), schema.map(|schema| schema.encode()))?
            }
            "set-recipe" => set_recipe(&app, args)?,
            _ => return Err(Failure::unknown_method(method)),
        };
        Ok(reply.into())
    }
}

/// Merges the changes of a device. The node reads their outcomes from the document.
fn sync(args: &[u8]) -> Result<Json, Failure> {
    let request = Request::decode(args).map_err(|_| {
        Failure::bad_arguments("this is no request of a node; use an SDK or `quorate settings`")
    })?;
    let folder = [DOCUMENTS, request.app].join("/");
    let path = [&folder, request.user].join("/");
    let stored = tree::find(&path)?;

    let version = stored.as_ref().map_or(0, |node| node.stat.mzxid);
    if request.expected.is_some_and(|expected| expected != version) {
        return Ok(object([("outdated", true.into())]));
    }
    if request.is_erased(stored.as_ref().map(|node| node.stat.czxid)) {
        return Ok(object([]));
    }

    let data = stored.as_ref().map_or(&[][..], |node| &node.data);
    let mut document =
        Document::decode(data).map_err(|_| Failure::internal("the document can't be decoded"))?;
    let now = Moment { version: context::zxid(), time_ms: context::now_ms() as i64 };
    if !document.merge(&request, now, &mut |_| Verdict::Accept) {
        return Ok(object([]));
    }

    if stored.is_some() {
        tree::set(&path, &document.encode(), None)?;
    } else {
        tree::ensure(&folder)?;
        tree::create(&path, &document.encode(), Lifetime::Persistent)?;
    }
    Ok(object([]))
}

/// Deletes a document, and the app's znode with its last one.
fn erase(app: &str, user: &str) -> Result<Json, Failure> {
    let folder = [DOCUMENTS, app].join("/");
    let erased = match tree::delete(&[&folder, user].join("/"), None) {
        Ok(()) => true,
        Err(TreeError::NoNode) => false,
        Err(other) => return Err(other.into()),
    };

    if tree::exists(&folder)?.is_some_and(|stat| stat.num_children == 0) {
        tree::delete(&folder, None)?;
    }
    Ok(object([("erased", erased.into())]))
}

/// Names the instance for an app's documents. Devices would take a missing document for an erased
/// one, so this is refused while this instance has documents of the app.
fn set_recipe(app: &str, args: &mut Args) -> Result<Json, Failure> {
    let instance = args.text("instance")?.filter(|instance| *instance != context::instance());
    if let Some(instance) = &instance {
        quorate_guest::key("instance", instance)?;
        if tree::exists(&[DOCUMENTS, app].join("/"))?.is_some() {
            return Err(Failure::conflict(format!(
                "users of {app} have settings already; choose its recipe before the first one"
            )));
        }
    }
    replace(&[RECIPES, app].join("/"), instance.map(String::into_bytes))
}

/// Writes a znode, or deletes it if there are no data.
fn replace(path: &str, data: Option<Vec<u8>>) -> Result<Json, Failure> {
    if tree::exists(path)?.is_some() {
        tree::delete(path, None)?;
    }
    if let Some(data) = data {
        tree::create(path, &data, Lifetime::Persistent)?;
    }
    Ok(object([]))
}
