// Text for people: names and values that other clients have written, numbers, and commands to copy.
//
// Data of other clients may hold anything. `readable` replaces what can't be seen or changes the order of letters, such
// as control characters and marks for the writing direction, by its number: a name never looks like another one.

/** Characters without a shape of their own: controls, formats, private use, halves of pairs, separators of lines. */
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Co}\p{Cs}\p{Zl}\p{Zp}]/gu

/** @param {string} character */
const number = (character) => `⟨U+${(character.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, '0')}⟩`

/**
 * Returns text with a visible sign for each invisible character. `multiline` keeps line breaks and tabs.
 * @param {string} text
 */
export function readable(text, multiline = false) {
  return text.replace(INVISIBLE, (found) => (multiline && (found === '\n' || found === '\t') ? found : number(found)))
}

/** @param {number} count */
export function bytes(count) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let unit = 0
  let rest = count
  while (rest >= 1024 && unit < units.length - 1) {
    rest /= 1024
    unit += 1
  }
  return `${unit === 0 || rest >= 100 ? Math.round(rest) : rest.toFixed(1)} ${units[unit]}`
}

/** @param {number | object} count An object for one that is too large for JavaScript (`parseExactly`). */
export function count(count) {
  return typeof count === 'number' ? count.toLocaleString('en') : JSON.stringify(count)
}

/**
 * Returns a number with at most three digits, such as `1.25K`.
 * @param {number} number
 */
export function compact(number) {
  return number.toLocaleString('en', { notation: 'compact', maximumSignificantDigits: 3 })
}

/**
 * Returns `3 members`, `1 member`.
 * @param {number} number
 * @param {string} noun
 */
export function counted(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? '' : 's'}`
}

/** @param {number} ms */
export function duration(ms) {
  if (ms < 1000) return `${ms < 10 ? Number(ms.toFixed(1)) : Math.round(ms)} ms`
  const seconds = ms / 1000
  if (seconds < 120) return `${seconds < 10 ? Number(seconds.toFixed(1)) : Math.round(seconds)} s`
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`
  return seconds < 172_800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86_400)} days`
}

/**
 * Returns a duration in whole seconds or more, for things that are seen to age.
 * @param {number} ms
 */
export function age(ms) {
  return ms < 1000 ? '0 s' : duration(Math.floor(ms / 1000) * 1000)
}

/** @param {number} ms Since 1970. */
export function time(ms) {
  return ms > 0 ? `${new Date(ms).toISOString().replace('T', ' ').slice(0, 19)} UTC` : '–'
}

/**
 * Returns an argument as a shell reads it. Invisible characters are escaped, so that a pasted command does only what it
 * shows.
 * @param {string} argument
 */
export function quoted(argument) {
  if (/^[\w/.:=@%+,-]+$/.test(argument)) return argument
  INVISIBLE.lastIndex = 0
  if (!INVISIBLE.test(argument)) return `'${argument.replaceAll("'", "'\\''")}'`
  const escaped = argument.replace(/[\\']/g, '\\$&').replace(INVISIBLE, (found) => {
    const code = found.codePointAt(0) ?? 0
    return code < 128 ? `\\x${code.toString(16).padStart(2, '0')}` : `\\U${code.toString(16).padStart(8, '0')}`
  })
  return `$'${escaped}'`
}

/**
 * Returns a command of `quorate`. Options are given as an object; `undefined` leaves one out, and a list repeats it.
 * @param {string} words The command and its subcommands.
 * @param {string[]} names Paths, keys and other arguments, which may begin with a dash.
 * @param {Record<string, string | string[] | true | undefined>} options
 */
export function command(words, names = [], options = {}) {
  const flags = Object.entries(options).flatMap(([name, value]) => {
    if (value === undefined) return []
    return value === true ? [`--${name}`] : [value].flat().map((one) => `--${name}=${quoted(one)}`)
  })
  const guard = names.some((name) => name.startsWith('-')) ? ['--'] : []
  return ['quorate', words, ...flags, ...guard, ...names.map(quoted)].join(' ')
}

/**
 * Returns the option that selects an instance, unless it is the recipe's own.
 * @param {string} recipe
 * @param {string} instance
 */
export const instanceOption = (recipe, instance) => ({ instance: instance === recipe ? undefined : instance })
