// The types of `client.recipe()`, which are derived from the source of a recipe in TypeScript.
import type { Kind, Method } from './authoring'
import type { Waiting } from './leases'

type MethodOptions<Of extends Method> = Waiting & OptionsOfKind<Of['kind']>
type OptionsOfKind<Of> = Of extends 'query' ? { local?: boolean } : { timeoutMs?: number }

type MethodParameters<Of extends Method, Input = Of['__types']['input']> =
  Record<never, never> extends Input
    ? [args?: Input, options?: MethodOptions<Of>]
    : [args: Input, options?: MethodOptions<Of>]

/** The methods of a recipe, as functions that return promises of their replies. */
export type RecipeClient<Of extends { methods: Record<string, Method> }> = {
  readonly [Name in keyof Of['methods']]: (
    ...parameters: MethodParameters<Of['methods'][Name]>
  ) => Promise<Of['methods'][Name]['__types']['output']>
}

/** A recipe without types, such as one in Rust or Python. Any method can be called. */
export interface UntypedRecipe {
  methods: Record<string, Method<Kind, any, any>>
}
