// The pool's rebalancing logic, as a pure function: all partitions of a tenant have one worker.
// Absent: electing the planner and proposing its plans, which `planWith` does.
import type { Partition, Plan, PlanningProblem } from 'quorate'

/** Tenant 0 has the partitions 0 and 1, tenant 1 has 2 and 3, and so on. */
const partitionsPerTenant = 2

/** Spreads the tenants evenly. A tenant stays with its worker unless that has too many. */
export function keepTenantsTogether({ members, resources }: PlanningProblem): Plan {
  const workers = members.filter((member) => member.present && !member.drained)
  const orders = resources.find(({ resource }) => resource === 'orders')
  if (workers.length === 0 || !orders) return []

  const shares = new Map<string, Partition[][]>(workers.map(({ id }) => [id, []]))
  const unplaced: Partition[][] = []
  for (let first = 0; first < orders.partitions.length; first += partitionsPerTenant) {
    const tenant = orders.partitions.slice(first, first + partitionsPerTenant)
    const worker = tenant[0].targets?.[0] ?? tenant[0].leader ?? ''
    const share = shares.get(worker) ?? unplaced
    share.push(tenant)
  }

  // The smallest share gets the tenants without a worker, and then those of the largest.
  for (;;) {
    const bySize = [...shares.values()].sort((one, other) => one.length - other.length)
    const smallest = bySize[0]
    const largest = bySize[bySize.length - 1]
    const isUneven = largest.length > smallest.length + 1
    const tenant = unplaced.pop() ?? (isUneven ? largest.pop() : undefined)
    if (!tenant) break
    smallest.push(tenant)
  }

  return [...shares].flatMap(([id, tenants]) =>
    tenants.flat().map(({ partition }) => ({ resource: 'orders', partition, members: [id] })),
  )
}
