import js from '@eslint/js'
import globals from 'globals'

export default [
  js.configs.recommended,
  { files: ['src/**/*.js', 'tests/clients/programs/layout_faults.js'], languageOptions: { globals: globals.browser } },
  { files: ['tests/clients/programs/js/*'], languageOptions: { globals: globals.node } },
]
