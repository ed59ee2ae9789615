// Tests the parts of the console that need no browser: changing JSON in place, and the words for rules.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { textAt, withValue } from '../node/src/http/console/page/json-text.js'
import { clauses, outcome } from '../node/src/http/console/page/rules.js'

test('a value is replaced, and all the rest stays as it was written', () => {
  const text = '\r\n{"a\\"}": [1e3, {"b": "]"}],  "\\u0062": 9007199254740993, "c": {"b": 1, "b": 2}}\r\n'
  assert.equal(textAt(text, ['b']), '9007199254740993')
  assert.equal(textAt(text, ['a"}', 1, 'b']), '"]"')
  assert.equal(textAt(text, ['missing', 'b']), '')
  assert.equal(withValue(text, ['a"}', 1], 'null'), text.replace('{"b": "]"}', 'null'))
  assert.equal(withValue(text, ['c', 'b'], '3'), text.replace('"b": 2', '"b": 3'))
})

test('a missing value is added in the layout of its neighbours', () => {
  assert.equal(withValue('{"a": [1]}', ['a', 1], '2'), '{"a": [1, 2]}')
  assert.equal(withValue('{\n  "a": 1\n}', ['b'], '[\n  2\n]'), '{\n  "a": 1,\n  "b": [\n    2\n  ]\n}')
  assert.equal(withValue('{\n  "a": { }\n}', ['a', 'b'], '1'), '{\n  "a": {\n    "b": 1\n  }\n}')
})

test('rules are shown in words, and unknown ones as JSON', () => {
  const flag = { defaultVariant: 'off' }
  const lines = (/** @type {any} */ rule) => clauses(rule).map(({ when, result }) => [when, outcome(result, flag)])
  const isNew = { sem_ver: [{ var: 'app' }, '>=', '2.1.0'] }
  const isNear = { or: [{ in: [{ var: 'country' }, ['DE', 'FR']] }, { $ref: 'staff' }] }
  const thirds = { fractional: [{ var: 'team' }, ['on'], ['off', 2]] }

  assert.deepEqual(lines({ if: [{ and: [isNew, isNear] }, 'on', { if: [{ '<': [1, { var: 'n' }, 5] }, thirds] }] }), [
    ['app is at least version "2.1.0" and (country is one of "DE", "FR" or the shared rule staff)', 'on'],
    ['{"<":[1,{"var":"n"},5]}', '33.33% on, 66.67% off, by team'],
    [undefined, 'off'],
  ])
  assert.deepEqual(lines({}), [[undefined, 'off']])
})
