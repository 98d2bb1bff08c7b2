import js from '@eslint/js'
import globals from 'globals'

export default [
  js.configs.recommended,
  { files: ['src/**/*.js', 'tests/compat/layout_faults.js'], languageOptions: { globals: globals.browser } },
  { files: ['tests/compat/js/*'], languageOptions: { globals: globals.node } },
]
