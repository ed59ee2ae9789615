// Feature flags: each flag of a set with its state and its rules, and the history of the set.
import { link, namespace, route } from './address.js'
import { read } from './api.js'
import { attempt, inform } from './dialogs.js'
import { el } from './dom.js'
import * as changes from './flag-changes.js'
import { textAt } from './json-text.js'
import {
  actions,
  badge,
  button,
  card,
  data,
  empty,
  inline,
  name,
  nextPage,
  quiet,
  search,
  since,
  table,
  tabs,
} from './parts.js'
import { clauses, outcome } from './rules.js'
import { count, counted, readable } from './text.js'

/** @typedef {import('./screen.js').Screen} Screen */

/** Number of flags in a page, and of those from which a list gets a filter. */
const PAGE = 100
const FILTER_FROM = 12

/** Number of versions in which the changes of one flag are looked for. */
const VERSIONS_SEARCHED = 20

/**
 * Returns the parsed document. One that was written past the checks may be anything, and counts as empty.
 * @param {any} found
 */
function definitions({ document }) {
  try {
    const { flags, $evaluators = {} } = JSON.parse(document)
    const usable = Object.entries(flags).filter(([, flag]) => typeof flag?.variants === 'object' && flag.variants)
    return { flags: new Map(usable), shared: Object.entries($evaluators) }
  } catch {
    return { flags: new Map(), shared: [] }
  }
}

/** @param {any} found @param {string} key @param {any} flag */
function stateSwitch(found, key, flag) {
  const isOn = flag.state === 'ENABLED'
  const onclick = () => changes.switchFlag(found, key, !isOn)
  const attributes = {
    type: 'button',
    role: 'switch',
    'aria-checked': String(isOn),
    'aria-label': readable(key),
    onclick,
  }
  return el('button', attributes, isOn ? 'On' : 'Off')
}

/** @param {any} flag */
function summary(flag) {
  if (flag.state !== 'ENABLED') return quiet('the app’s own default')
  const all = clauses(flag.targeting)
  const last = name(outcome(all[all.length - 1].result, flag))
  return all.length > 1 ? inline(last, quiet(`, except by ${counted(all.length - 1, 'rule')}`)) : last
}

/** @param {any} found */
function problems({ problems }) {
  const heading = el('strong', {}, 'Apps can’t use this version. Edit the document, or roll back.')
  const items = problems.map((/** @type {string} */ text) => el('li', {}, readable(text)))
  return items.length > 0 && el('div', { class: 'problem' }, heading, el('ul', {}, items))
}

/** @param {Screen} screen @param {any} found */
function flagList(screen, found) {
  const { set } = found
  const { flags } = definitions(found)
  const filter = screen.parameter('filter')
  const first = Number(screen.parameter('from')) || 0
  const keys = [...flags.keys()].filter((key) => key.toLowerCase().includes(filter.toLowerCase())).sort()

  const rows = keys.slice(first, first + PAGE).map((key) => {
    const flag = flags.get(key)
    const description = flag.metadata?.description
    const title = el('a', { href: link('flags', { set, flag: key }) }, name(key))
    return [
      inline(title, typeof description === 'string' && el('small', { class: 'below' }, name(description))),
      summary(flag),
      stateSwitch(found, key, flag),
    ]
  })

  const to = (/** @type {string} */ typed) => link('flags', { set, filter: typed })
  return [
    flags.size >= FILTER_FROM && search({ label: 'Part of the name', value: filter, action: 'Filter', to }),
    card(counted(keys.length, 'flag'), table(['Flag', 'Users get', ''], rows, 'There is none.')),
    nextPage(first + PAGE < keys.length && link('flags', { set, filter, from: first + PAGE })),
  ]
}

/** @param {any} found @param {any[]} versions @param {string} [flag] */
function historyTable(found, versions, flag) {
  const show = (/** @type {number} */ version) =>
    attempt(`Version ${version}`, async () => {
      const compared = await read(route('flags', found.set, 'versions', version), { namespace: namespace(), flag })
      inform(`What version ${version} has changed`, ...changes.differenceView(compared))
    })
  const rows = versions.map(({ version, time_ms: ms, who, message }) => [
    inline(`Version ${version} `, version === found.version && badge('current', 'good')),
    message ? name(message) : '–',
    who ? name(who) : 'unknown',
    since(ms, ' ago'),
    actions(
      !flag &&
        version !== found.version &&
        button('Roll back', () => changes.rollBack(found, version), { about: `to version ${version}` }),
      button('Changes', () => show(version), { about: `of version ${version}` }),
    ),
  ])
  return table(['Version', 'Message', 'By', '#When', ''], rows, 'There is no such version.')
}

/**
 * Returns the latest versions that have changed a flag.
 * @param {Screen} screen
 * @param {any} found
 * @param {string} flag
 * @param {Map<number, boolean>} known The answers so far; versions never change.
 */
async function versionsOf(screen, { set, versions }, flag, known) {
  /** @type {any[]} */
  const latest = versions.slice(0, VERSIONS_SEARCHED)
  for (const { version } of latest.filter(({ version }) => !known.has(version))) {
    const compared = await screen.read(route('flags', set, 'versions', version), { namespace: namespace(), flag })
    known.set(version, compared.count > 0)
  }
  return latest.filter(({ version }) => known.get(version))
}

/** @param {any} found @param {string} key @param {any} flag */
function rules(found, key, flag) {
  const all = clauses(flag.targeting)
  const items = all.map((clause, at) => {
    const shares = changes.sharesOf(flag, clause.result)
    const about = `of rule ${at + 1}`
    const condition = clause.when ? inline(quiet('If '), name(clause.when)) : quiet(at > 0 ? 'Otherwise' : 'All users')
    return el(
      'li',
      {},
      condition,
      el('strong', {}, name(outcome(clause.result, flag))),
      actions(
        shares &&
          shares.length > 1 &&
          button('Set percentage', () => changes.setPercentage(found, key, clause, shares), { about }),
      ),
    )
  })

  const isOff = flag.state !== 'ENABLED'
  const note = isOff && el('p', { class: 'warn' }, 'The flag is off: apps use their own default, and no rule applies.')
  return card('Who gets what', note, el('ol', { class: 'rules' }, items))
}

/** @param {Screen} screen @param {any} found @param {string} key @param {Map<number, boolean>} known */
async function showFlag(screen, found, key, known) {
  const { set, document } = found
  const { flags, shared } = definitions(found)
  const flag = flags.get(key)
  if (!flag) throw new Error(`The set ${set} has no flag ${key}.`)

  const variantsText = textAt(document, ['flags', key, 'variants'])
  const variants = Object.keys(flag.variants).map((variant) => [
    inline(name(variant), ' ', variant === flag.defaultVariant && badge('default', 'plain')),
    data(textAt(variantsText, [variant]).replace(/\s*\n\s*/g, ' ')),
  ])
  const used = shared.filter(([id]) => JSON.stringify(flag).includes(`{"$ref":${JSON.stringify(id)}}`))
  const sharedRows = used.map(([id, rule]) => [name(id), name(outcome(rule, flag))])
  const versions = await versionsOf(screen, found, key, known)
  const isCut = found.versions.length > VERSIONS_SEARCHED

  screen.show(
    {
      title: key,
      about: typeof flag.metadata?.description === 'string' ? readable(flag.metadata.description) : undefined,
      crumbs: [
        ['Flags', link('flags')],
        [set, link('flags', { set })],
      ],
      buttons: [
        stateSwitch(found, key, flag),
        button('Try a context', () => changes.tryContext(found, key)),
        button('Edit', () => changes.editFlag(found, key), { kind: 'main' }),
      ],
      command: changes.flagsCommand('get', [set]),
    },
    problems(found),
    rules(found, key, flag),
    sharedRows.length > 0 && card('Shared rules', table(['Name', 'Rule'], sharedRows, '')),
    card('Variants', table(['Variant', 'Value'], variants, 'It has none.')),
    card(
      isCut ? `Changes in the last ${count(VERSIONS_SEARCHED)} versions` : 'History',
      historyTable(found, versions, key),
    ),
  )
}

/** @param {Screen} screen @param {any} found @param {any[]} sets */
function showSet(screen, found, sets) {
  const { set } = found
  const isHistory = screen.parameter('view') === 'history'
  const others = sets.map((one) =>
    el('a', { href: link('flags', { set: one.set }), 'aria-current': one.set === set && 'page' }, name(one.set)),
  )

  screen.show(
    {
      title: 'Flags',
      about: 'Apps get a change at once. Each one is checked, and is kept in the history.',
      buttons: [
        button('New set', () => changes.addFlag()),
        button('Edit the document', () => changes.editDocument(found)),
        found.problems.length === 0 && button('New flag', () => changes.addFlag(found), { kind: 'main' }),
      ],
      command: changes.flagsCommand(isHistory ? 'log' : 'get', [set]),
    },
    el('nav', { class: 'choices', 'aria-label': 'Flag sets' }, quiet('Set'), others),
    tabs([
      ['Flags', link('flags', { set }), !isHistory],
      ['History', link('flags', { set, view: 'history' }), isHistory],
    ]),
    problems(found),
    isHistory ? card('', historyTable(found, found.versions)) : flagList(screen, found),
  )
}

/** @param {Screen} screen */
function showNone(screen) {
  const publish = changes.flagsCommand('set', ['app', 'flags.json'])
  const buttons = [button('New set', () => changes.addFlag(), { kind: 'main' })]
  screen.show(
    { title: 'Flags', buttons, command: changes.flagsCommand('ls') },
    card('', empty('There are no flags. This publishes a file with some:', publish)),
  )
}

/** @param {Screen} screen */
export function start(screen) {
  const place = { namespace: namespace() }
  const chosen = screen.parameter('set')
  const key = screen.parameter('flag')
  const known = new Map()

  screen.every(5000, async () => {
    // A user may be allowed to read one set, but not to list all.
    const { sets } = await screen.read('/v1/flags', place).catch((why) => {
      if (!chosen) throw why
      return { sets: [{ set: chosen }] }
    })
    const set = chosen || sets[0]?.set
    if (!set) return showNone(screen)

    const found = await screen.read(route('flags', set), place)
    return key ? showFlag(screen, found, key, known) : showSet(screen, found, sets)
  })
}
