/** A form for choosing a region and entering a key or key prefix. */

import type { JSX, Ref } from 'preact'
import type { Overview } from '../../wire/services/dashboard.ts'

export interface TypedKey {
  readonly region: string
  readonly key: string
}

export function KeyForm(props: {
  regions: Overview['regions']
  label: string
  action: string
  value: TypedKey
  isRequired?: boolean
  field?: Ref<HTMLInputElement>
  onChange(value: TypedKey): void
  onSubmit(value: TypedKey): void
}): JSX.Element {
  const { regions, label, action, value, isRequired = false, field = null, onChange, onSubmit } = props
  const submit = (event: Event): void => {
    event.preventDefault()
    onSubmit(value)
  }
  return (
    <form class="fields" onSubmit={submit}>
      <label>
        Region
        <select value={value.region} onChange={(e) => onChange({ ...value, region: e.currentTarget.value })}>
          {regions.map(({ name }) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </label>
      <label class="grows">
        {label}
        <input
          ref={field}
          required={isRequired}
          spellcheck={false}
          autocapitalize="off"
          value={value.key}
          onInput={(e) => onChange({ ...value, key: e.currentTarget.value })}
        />
      </label>
      <button type="submit" class="primary">
        {action}
      </button>
    </form>
  )
}
