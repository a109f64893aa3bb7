{% set height = 52 + 28 * bars|length -%}
<svg xmlns="http://www.w3.org/2000/svg" width="800" height="{{ height }}" viewBox="0 0 800 {{ height }}" font-family="sans-serif" font-size="13">
  <rect width="100%" height="100%" fill="#fff"/>
  <text x="12" y="26" font-size="15" font-weight="bold">{{ title }}</text>
{%- for bar in bars %}
  <svg x="480" y="{{ 44 + 28 * loop.index0 }}" width="300" height="20" overflow="visible">
{%- if loop.changed(bar.alternative) %}
    <text x="-468" y="15" font-weight="bold">{{ bar.alternative }}</text>
{%- endif %}
    <text x="-10" y="15" text-anchor="end">{{ bar.work }}</text>
    <rect width="{{ whole }}" height="20" fill="#ddd"/><rect width="{{ bar.median }}" height="20" fill="#4a94d6"/>
    <line x1="{{ bar.min }}" x2="{{ bar.max }}" y1="10" y2="10" stroke="#000"/>
    <text x="{{ bar.max }}" dx="6" y="15">{{ bar.value }}</text>
  </svg>
{%- endfor %}
</svg>
