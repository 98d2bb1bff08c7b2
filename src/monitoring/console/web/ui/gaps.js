// Says what a page lacks because a part of the cluster did not answer.

import { sentence } from './format.js'
import { notice, withCode } from './widgets.js'

/** @typedef {{ unanswered?: { node: number, reason: string }[], warnings?: string[] }} Gaps */

/**
 * One notice for each node that did not answer, and for each warning.
 * @param {Gaps[]} responses
 */
export function gapNotices(responses) {
  const reasons = new Map(responses.flatMap(gaps => gaps.unanswered ?? []).map(({ node, reason }) => [node, reason]))
  const warnings = new Set(responses.flatMap(gaps => gaps.warnings ?? []))
  return [
    [...reasons].map(([node, reason]) =>
      notice('warning', sentence(reason), ` This page lacks what only node ${node} knows.`)),
    [...warnings].map(warning => notice('warning', withCode(sentence(warning)))),
  ]
}
